//! Uploaded rule groups, each stored as one object in the bucket.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use varve_bucket::paths::{self, ObjectPath};
use varve_bucket::{Bucket, ObjectInfo};
use varve_model::{Error, TenantId};
use varve_runtime::{block_in_place, config};

use super::format::{GroupConfig, RuleFile};

/// Maximum size of a group's object.
const MAX_BYTES: u64 = 4 << 20;
/// Maximum length of a path segment that every object store accepts.
const MAX_PORTABLE_NAME_BYTES: usize = 255;

/// Uploaded groups by tenant and namespace. Each list is sorted by name.
pub(crate) type UploadedGroups = BTreeMap<(TenantId, String), Vec<GroupConfig>>;

/// Reads and writes the uploaded groups in the bucket.
pub(crate) struct RuleStore {
    bucket: Bucket,
    /// The directory of all tenants, of one tenant or of one namespace.
    directory: ObjectPath,
    /// The modification time, namespace and group of each object read so far, by path.
    cache: BTreeMap<String, (i64, String, GroupConfig)>,
    /// One error message for each invalid object, by path.
    pub(crate) invalid: BTreeMap<String, String>,
}

impl RuleStore {
    pub(crate) fn new(bucket: Bucket) -> Self {
        Self { bucket, directory: paths::rules(), cache: BTreeMap::new(), invalid: BTreeMap::new() }
    }

    /// Creates a store for the groups of `tenant`. Only such a store may change groups.
    pub(crate) fn of_tenant(bucket: &Bucket, tenant: &TenantId) -> Self {
        Self { directory: paths::rules().join(tenant.as_str()), ..Self::new(bucket.clone()) }
    }

    /// Reads the groups of a namespace, or only the group `name`.
    ///
    /// # Errors
    /// Fails if the bucket cannot be read.
    pub(crate) async fn read_namespace(
        bucket: &Bucket,
        tenant: &TenantId,
        namespace: &str,
        name: Option<&str>,
    ) -> Result<Vec<GroupConfig>, Error> {
        let mut store = Self::of_tenant(bucket, tenant);
        let path = store.path(namespace, name.unwrap_or_default());
        // A store may reject a longer name, instead of reporting that the object does not exist.
        if path.as_str().split('/').all(|segment| segment.len() <= MAX_PORTABLE_NAME_BYTES) {
            if let Some(name) = name {
                return Ok(Vec::from_iter(store.read_group(tenant, namespace, name).await?));
            }
            store.directory = directory(tenant, namespace);
        }
        let groups = store.read().await?.remove(&(tenant.clone(), namespace.to_owned()));
        let is_selected = |group: &GroupConfig| name.is_none_or(|name| group.name == name);
        Ok(groups.into_iter().flatten().filter(is_selected).collect())
    }

    /// Reads one group without a listing. Returns `None` if the group does not exist. An invalid
    /// object keeps its last valid group.
    ///
    /// # Errors
    /// Fails if the bucket cannot be read.
    pub(crate) async fn read_group(
        &mut self,
        tenant: &TenantId,
        namespace: &str,
        name: &str,
    ) -> Result<Option<GroupConfig>, Error> {
        let path = directory(tenant, namespace).join(name);
        // The modification time is unknown, so the next listing reads the object again.
        self.load(&path, i64::MIN).await?;
        Ok(self.cache.get(path.as_str()).map(|(.., group)| group.clone()))
    }

    /// Returns all uploaded groups, reading only the objects that have changed. An invalid object
    /// is added to `invalid`, and keeps its last valid group.
    ///
    /// # Errors
    /// Fails if the bucket cannot be read.
    pub(crate) async fn read(&mut self) -> Result<UploadedGroups, Error> {
        let objects = self.bucket.list(&self.directory).await?;
        let listed: BTreeSet<_> = objects.iter().map(|object| object.path.as_str()).collect();
        self.cache.retain(|path, _| listed.contains(path.as_str()));
        self.invalid.retain(|path, _| listed.contains(path.as_str()));
        for ObjectInfo { path, modified_ms, .. } in objects {
            if self.cache.get(path.as_str()).is_none_or(|(known, ..)| *known != modified_ms) {
                self.load(&path, modified_ms).await?;
            }
        }
        let mut all = UploadedGroups::new();
        for (path, (_, namespace, group)) in &self.cache {
            if let Some(tenant) = paths::rules_tenant(path) {
                all.entry((tenant, namespace.clone())).or_default().push(group.clone());
            }
        }
        all.values_mut().for_each(|groups| groups.sort_by(|a, b| a.name.cmp(&b.name)));
        Ok(all)
    }

    /// Reads one object into the cache.
    async fn load(&mut self, path: &ObjectPath, modified_ms: i64) -> Result<(), Error> {
        let bytes = match self.bucket.get(path, MAX_BYTES).await {
            Ok(bytes) => Some(bytes),
            Err(error) if error.is_not_found() => None,
            Err(error) => return Err(error.into()),
        };
        let path = path.as_str().to_owned();
        self.invalid.remove(&path);
        match bytes.map(|bytes| block_in_place(|| parse(&bytes))) {
            None => drop(self.cache.remove(&path)),
            Some(Ok((namespace, group))) => {
                self.cache.insert(path, (modified_ms, namespace, group));
            }
            Some(Err(error)) => {
                let message = format!(
                    "failed to load the uploaded rule group in {path}: {error}; upload the group \
                     again, or delete that object from the bucket"
                );
                self.invalid.insert(path, message);
            }
        }
        Ok(())
    }

    /// Writes a group, replacing any group of the same name in the namespace.
    ///
    /// # Errors
    /// Returns `Invalid` if the object could not be read again, for example because of its size.
    pub(crate) async fn write(&self, namespace: &str, group: &GroupConfig) -> Result<(), Error> {
        let text = encode(namespace, group).map_err(Error::invalid)?;
        if text.len() as u64 > MAX_BYTES {
            return Err(Error::invalid(format!(
                "group {:?} has {} bytes with its aliases expanded, more than the limit of \
                 {MAX_BYTES}; split the group",
                group.name,
                text.len()
            )));
        }
        Ok(self.bucket.put(&self.path(namespace, &group.name), Bytes::from(text)).await?)
    }

    /// Deletes a group. Deleting an unknown group succeeds.
    pub(crate) async fn delete(&self, namespace: &str, group: &str) -> Result<(), Error> {
        Ok(self.bucket.delete(&self.path(namespace, group)).await?)
    }

    fn path(&self, namespace: &str, group: &str) -> ObjectPath {
        self.directory.join(namespace).join(group)
    }
}

fn directory(tenant: &TenantId, namespace: &str) -> ObjectPath {
    paths::rules().join(tenant.as_str()).join(namespace)
}

/// Returns the content of a group's object. The first line is a comment with the namespace, which
/// cannot be recovered from the path.
fn encode(namespace: &str, group: &GroupConfig) -> Result<String, String> {
    let file = RuleFile { groups: vec![group.clone()], ..RuleFile::default() };
    let yaml = config::to_yaml(&file).map_err(|e| e.to_string())?;
    // The writer limits plain keys to 1024 characters, but the parser limits them to 1024 bytes.
    config::parse::<RuleFile>(&yaml).map_err(|e| {
        format!(
            "failed to store group {:?}: {e}; check for a label or annotation name of more than \
             1024 bytes",
            group.name
        )
    })?;
    Ok(format!("# {}\n{yaml}", serde_json::Value::from(namespace)))
}

/// Parses the output of [`encode`].
fn parse(bytes: &[u8]) -> Result<(String, GroupConfig), String> {
    let text = str::from_utf8(bytes).map_err(|e| e.to_string())?;
    // The namespace may contain characters that YAML forbids even in a comment.
    let (comment, yaml) = text.split_once('\n').unwrap_or((text, ""));
    let namespace = comment.strip_prefix("# ").and_then(|json| serde_json::from_str(json).ok());
    let namespace = namespace.ok_or("the first line does not contain a namespace")?;
    let mut groups = config::parse::<RuleFile>(yaml).map_err(|e| e.to_string())?.groups;
    Ok((namespace, groups.pop().ok_or("the stored object contains no rule group")?))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::memory::InMemory;
    use proptest::prelude::*;
    use varve_bucket::BucketConfig;

    use super::*;
    use crate::rules::format::RuleConfig;

    /// Arbitrary text with a high share of YAML syntax, line breaks and control characters.
    const TEXT: &str = "([-?:#|>'\"\\\\ \t\n\r~a1\u{7f}\u{85}\u{2028}\u{feff}\u{ffff}]|.){0,12}";

    fn group(key: &str, value: &str) -> GroupConfig {
        let annotations = [(key.to_owned(), value.to_owned())].into();
        let rule = RuleConfig { expr: value.to_owned(), annotations, ..RuleConfig::default() };
        GroupConfig { name: key.to_owned(), rules: vec![rule], ..GroupConfig::default() }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2048))]

        #[test]
        fn stored_groups_are_read_back(
            namespace in TEXT,
            key in TEXT,
            value in TEXT,
            repeat in 1..30usize,
        ) {
            let group = group(&key, &value.repeat(repeat));
            let object = encode(&namespace, &group).unwrap();
            prop_assert_eq!(parse(object.as_bytes()), Ok((namespace, group)), "{}", object);
        }
    }

    #[tokio::test]
    async fn damaged_object_is_reported_until_its_group_is_uploaded_again() {
        let objects = Arc::new(InMemory::new());
        let bucket = Bucket::from_store(objects, &BucketConfig::default(), Default::default());
        let mut store = RuleStore::of_tenant(&bucket, &TenantId::anonymous());
        bucket.put(&store.path("ns", "g"), Bytes::from("damaged")).await.unwrap();
        assert_eq!((store.read().await.unwrap().len(), store.invalid.len()), (0, 1));
        store.write("ns", &group("g", "up")).await.unwrap();
        assert_eq!((store.read().await.unwrap().len(), store.invalid.len()), (1, 0));
    }

    #[test]
    fn unreadable_group_is_not_stored() {
        let error = encode("ns", &group(&"é".repeat(600), "up")).unwrap_err();
        assert!(error.contains("more than 1024 bytes"), "{error}");
    }
}
