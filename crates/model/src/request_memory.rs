//! The memory account of one request (docs/design/isolation.md).
//!
//! Code that expands the input of a client charges the account before it allocates. The account
//! enforces a limit per request, and reserves the charged bytes from a pool that all requests share.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::{Error, ErrorKind};

/// Maximum bytes that a request may have charged when [`RequestMemory::run_if_small`] starts.
const MAX_SMALL_INPUT: usize = 8 << 10;
/// Maximum bytes that the work of [`RequestMemory::run_if_small`] may charge.
const MAX_SMALL_WORK: usize = 1 << 20;
/// Maximum total memory for parsing the regular expressions of one request, in bytes. It limits the
/// CPU time of requests that have no timeout to a few seconds.
const MAX_REGEX_PARSING: usize = 1 << 30;

/// The memory that one request uses. Clones share the account, and the reservation ends when the
/// last clone is dropped. The default account has no limit and counts nothing.
///
/// After a charge has failed, all later charges fail with the same error. A parser may therefore
/// convert that error to its own type, because [`RequestMemory::check`] still returns the original.
#[derive(Clone, Default)]
pub struct RequestMemory(Option<Arc<Mutex<Account>>>);

struct Account {
    limit: usize,
    setting: &'static str,
    used: usize,
    /// The size of the reservation, which is at least `used`.
    reserved: usize,
    /// The total of [`RequestMemory::charge_regex_parsing`], including refunded bytes.
    regex_parsing: usize,
    /// The start and the length of the request's timeout.
    timeout: Option<(Instant, Duration)>,
    resize: Box<dyn FnMut(usize) -> Result<(), Error> + Send>,
    refusal: Option<Error>,
}

impl RequestMemory {
    /// Creates an account of at most `limit` bytes. Errors name `setting` as the origin of the
    /// limit.
    ///
    /// `resize` sets the size of the request's reservation in a shared pool, in bytes. It may fail
    /// only if the size grows.
    pub fn new(
        limit: usize,
        setting: &'static str,
        resize: impl FnMut(usize) -> Result<(), Error> + Send + 'static,
    ) -> Self {
        let resize = Box::new(resize);
        let account = Account {
            limit,
            setting,
            used: 0,
            reserved: 0,
            regex_parsing: 0,
            timeout: None,
            resize,
            refusal: None,
        };
        Self(Some(Arc::new(Mutex::new(account))))
    }

    /// Creates an account like [`Self::new`] that belongs to no pool.
    pub fn with_limit(limit: usize, setting: &'static str) -> Self {
        Self::new(limit, setting, |_| Ok(()))
    }

    /// Returns whether this account has no limit.
    pub fn is_unlimited(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the charged bytes.
    pub fn used(&self) -> usize {
        self.account().map_or(0, |account| account.used)
    }

    /// Charges `bytes` that the caller is about to allocate.
    ///
    /// # Errors
    /// Returns `TooLarge` if the request would exceed its limit, so that a retry cannot succeed.
    /// Returns the error of the pool if the pool is exhausted.
    pub fn charge(&self, bytes: usize) -> Result<(), Error> {
        self.update(|account| {
            let used = account.used.saturating_add(bytes);
            account.check_limit(used)?;
            if used > account.reserved {
                (account.resize)(used)?;
                account.reserved = used;
            }
            account.used = used;
            Ok(())
        })
    }

    /// Makes the compilation of regular expressions fail after `timeout` from now.
    pub fn set_timeout(&self, timeout: Duration) {
        if let Some(mut account) = self.account() {
            account.timeout = Some((Instant::now(), timeout));
        }
    }

    /// Checks the timeout before a step of a compilation, which cannot be interrupted.
    pub(crate) fn check_timeout(&self) -> Result<(), Error> {
        self.update(|account| match account.timeout {
            Some((started, timeout)) if started.elapsed() > timeout => Err(Error::new(
                ErrorKind::Timeout,
                format!("compiling the regular expressions timed out after {timeout:?}"),
            )),
            _ => Ok(()),
        })
    }

    /// Charges the temporary memory for parsing one regular expression. The total is also limited,
    /// because it measures the CPU time.
    pub(crate) fn charge_regex_parsing(&self, bytes: usize) -> Result<(), Error> {
        self.check_timeout()?;
        self.charge(bytes)?;
        self.update(|account| {
            account.regex_parsing = account.regex_parsing.saturating_add(bytes);
            if account.regex_parsing <= MAX_REGEX_PARSING {
                return Ok(());
            }
            let message = "the regular expressions of the request are too complex; use fewer \
                           patterns, or fewer character classes with the flag (?i)";
            Err(Error::new(ErrorKind::TooLarge, message))
        })
    }

    /// Checks that the request could ever charge `bytes`, without charging them.
    ///
    /// # Errors
    /// Returns `TooLarge` if `bytes` exceeds the limit.
    pub fn check_limit(&self, bytes: usize) -> Result<(), Error> {
        self.update(|account| account.check_limit(bytes))
    }

    /// Subtracts `bytes` that the caller has freed. They stay reserved for later charges.
    pub fn refund(&self, bytes: usize) {
        if let Some(mut account) = self.account() {
            account.used = account.used.saturating_sub(bytes);
        }
    }

    /// Returns the refunded bytes to the pool.
    pub fn shrink_to_fit(&self) {
        if let Some(account) = self.account().as_deref_mut()
            && account.used < account.reserved
            && (account.resize)(account.used).is_ok()
        {
            account.reserved = account.used;
        }
    }

    /// Checks that no charge has failed.
    ///
    /// # Errors
    /// Returns the error of the first failed charge.
    pub fn check(&self) -> Result<(), Error> {
        self.update(|_| Ok(()))
    }

    /// Runs `work` if its input and its memory are so small that it cannot delay other tasks.
    ///
    /// Otherwise returns `None` and leaves this account unchanged. The caller must then repeat the
    /// work on a thread that may block. In both cases, it must call [`Self::check`] afterward.
    pub fn run_if_small<T>(&self, work: impl FnOnce(&Self) -> T) -> Option<T> {
        if self.used() > MAX_SMALL_INPUT {
            return None;
        }
        let trial = Self::with_limit(MAX_SMALL_WORK, "");
        let result = work(&trial);
        trial.check().ok()?;
        // `check` reports a failure of this charge.
        let _ = self.charge(trial.used());
        Some(result)
    }

    fn update(&self, change: impl FnOnce(&mut Account) -> Result<(), Error>) -> Result<(), Error> {
        let Some(mut account) = self.account() else { return Ok(()) };
        if account.refusal.is_none() {
            account.refusal = change(&mut account).err();
        }
        account.refusal.clone().map_or(Ok(()), Err)
    }

    fn account(&self) -> Option<MutexGuard<'_, Account>> {
        Some(self.0.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Account {
    fn check_limit(&self, bytes: usize) -> Result<(), Error> {
        let Self { limit, setting, .. } = self;
        if bytes <= *limit {
            return Ok(());
        }
        let message = format!(
            "the decoded request needs at least {bytes} bytes of memory, the limit is {limit} \
             ({setting})"
        );
        Err(Error::new(ErrorKind::TooLarge, message))
    }
}

impl fmt::Debug for RequestMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestMemory").field("used", &self.used()).finish()
    }
}
