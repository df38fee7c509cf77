//! Fetches missing pages from the bucket.
//!
//! Adjacent pages are fetched with one request, a small file is fetched whole, and concurrent readers
//! of a page share one fetch. A request waits only for other requests, and never for a reader.

use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, Shared, ready};
use varve_runtime::trace;

use super::{Inner, Object, key};
use crate::paths::ObjectPath;
use crate::{BucketError, Result};

/// Maximum number of pages of a file that is fetched whole. A second round trip would take longer
/// than the transfer of the additional pages.
const SMALL_FILE_PAGES: u64 = 4;

/// A fetch of consecutive pages. Each reader that awaits the fetch has a clone.
#[derive(Clone)]
pub(super) struct Fetch {
    first_page: u64,
    bytes: Shared<BoxFuture<'static, Result<Bytes, Arc<BucketError>>>>,
    /// Counts the clones, so that a queued fetch without readers can be skipped.
    _readers: Arc<()>,
}

impl Inner {
    /// Returns the `missing` pages with their numbers, and caches them. The numbers must be sorted.
    pub(super) async fn fetch(
        self: &Arc<Self>,
        object: &Object<'_>,
        missing: &[u64],
    ) -> Result<Vec<(u64, Bytes)>, Arc<BucketError>> {
        if missing.is_empty() {
            return Ok(Vec::new());
        }
        let (mut wanted, mut pages) = (missing.to_vec(), Vec::with_capacity(missing.len()));
        if self.is_small(object.size) {
            let is_wanted =
                |n: &u64| missing.contains(n) || !self.pages.contains(&key(&object.path, *n));
            wanted = self.pages_of(&(0..object.size)).filter(is_wanted).collect();
        }
        let mut fetches = self.join_or_start(object, &wanted);
        // The other pages of a small file are optional.
        fetches.retain(|(number, _)| missing.binary_search(number).is_ok());
        for (number, fetch) in &fetches {
            let bytes = fetch.bytes.clone().await?;
            pages.push((*number, self.slice_of(&bytes, fetch.first_page, *number)));
        }
        Ok(pages)
    }

    /// Returns whether a file of `size` bytes is fetched whole.
    pub(super) fn is_small(&self, size: u64) -> bool {
        size.div_ceil(self.config.page_size.0) <= SMALL_FILE_PAGES
    }

    /// Returns each of the page `numbers` with the fetch that reads it.
    fn join_or_start(self: &Arc<Self>, object: &Object<'_>, numbers: &[u64]) -> Vec<(u64, Fetch)> {
        let max_pages = self.config.max_fetch_size.0 / self.config.page_size.0;
        let mut fetching = self.fetching.lock();
        let (mut out, mut runs) = (Vec::new(), Vec::<Range<u64>>::new());
        for &number in numbers {
            let page_key = key(&object.path, number);
            if let Some(fetch) = fetching.get(&page_key) {
                out.push((number, Fetch::clone(fetch)));
                continue;
            }
            // The page may have been cached since the lookup.
            let cached = self.pages.memory().get(&page_key).map(|page| page.value().clone());
            if let Some(page) = cached.filter(|page| self.is_complete(object, number, page)) {
                let bytes = ready(Ok(page)).boxed().shared();
                out.push((number, Fetch { first_page: number, bytes, _readers: Arc::default() }));
                continue;
            }
            match runs.last_mut() {
                Some(run) if run.end == number && run.end - run.start < max_pages => run.end += 1,
                _ => runs.push(number..number + 1),
            }
        }
        for run in runs {
            let fetch = Arc::new(self.start(object, run.clone()));
            for number in run {
                fetching.insert(key(&object.path, number), Arc::clone(&fetch));
                out.push((number, Fetch::clone(&fetch)));
            }
        }
        out
    }

    /// Starts fetching a run of pages. The fetch runs in its own task, so that canceling one reader
    /// does not affect the others.
    fn start(self: &Arc<Self>, object: &Object<'_>, run: Range<u64>) -> Fetch {
        let (inner, tenant) = (Arc::clone(self), object.tenant.clone());
        let (path, size, first_page) = (object.path.clone(), object.size, run.start);
        let readers = Arc::new(());
        let clones = Arc::downgrade(&readers);
        let task = tokio::spawn(trace::inherit(async move {
            let _permit = inner.requests.acquire(tenant.as_str()).await;
            if inner.remove_if_abandoned(&path, &run, &clones) {
                return Ok(Bytes::new());
            }
            let result = inner.download(&path, size, run.clone()).await.map_err(Arc::new);
            let mut fetching = inner.fetching.lock();
            run.for_each(|number| drop(fetching.remove(&key(&path, number))));
            result
        }));
        let path = object.path.clone();
        let ended = move |error| Err(Arc::new(BucketError::task_failed(&path, error)));
        let bytes = task.map(|result| result.unwrap_or_else(ended)).boxed().shared();
        Fetch { first_page, bytes, _readers: readers }
    }

    /// Unregisters a fetch if all of its readers were canceled, and returns whether it did.
    fn remove_if_abandoned(&self, path: &ObjectPath, run: &Range<u64>, clones: &Weak<()>) -> bool {
        // Readers join only while they hold this lock. One clone belongs to the map.
        let mut fetching = self.fetching.lock();
        let is_abandoned = clones.strong_count() <= 1;
        if is_abandoned {
            run.clone().for_each(|number| drop(fetching.remove(&key(path, number))));
        }
        is_abandoned
    }

    /// Reads a run of pages from the bucket, and caches them.
    async fn download(&self, path: &ObjectPath, size: u64, run: Range<u64>) -> Result<Bytes> {
        let page = self.config.page_size.0;
        let range = run.start * page..(run.end * page).min(size);
        let (metrics, has_footer) = (self.bucket.metrics(), range.end == size);
        metrics.cache_pages.with_label_values(&["miss"]).inc_by(run.end - run.start);
        metrics.cache_fetched_bytes.inc_by(range.end - range.start);
        let bytes = self.bucket.get_range(path, range).await?;
        for number in run.clone() {
            // Copy the page, so that it does not keep the whole run's buffer alive.
            let page = Bytes::copy_from_slice(&self.slice_of(&bytes, run.start, number));
            let entry = self.pages.insert(key(path, number), page);
            // Other pages are written when they are evicted, so a crash loses them.
            if has_footer && self.pages.is_hybrid() {
                self.pages.storage().enqueue(entry.piece(), false);
            }
        }
        Ok(bytes)
    }

    /// Extracts page `number` from `run`, a buffer of consecutive pages that starts at page `first`.
    fn slice_of(&self, run: &Bytes, first: u64, number: u64) -> Bytes {
        let page = self.config.page_size.as_usize();
        let start = (number - first) as usize * page;
        run.slice(start..(start + page).min(run.len()))
    }
}
