//! Crash tests of the local store: objects that were written or read are durable, and abandoned
//! scratch files are removed.

use std::path::Path as FilePath;
use std::sync::Arc;

use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutPayload, WriteMultipart};
use varve_disk::{Crash, Disk, RealDisk, SimDisk};

use super::LocalStore;
use super::scratch::SCRATCH;

const ROOT: &str = "/data/bucket";

fn open(disk: &SimDisk) -> LocalStore {
    LocalStore::open(Arc::new(disk.clone()), FilePath::new(ROOT)).unwrap()
}

fn path(path: &str) -> Path {
    Path::parse(path).unwrap()
}

async fn read(store: &LocalStore, path: &Path) -> Option<Vec<u8>> {
    match store.get(path).await {
        Ok(got) => Some(got.bytes().await.unwrap().to_vec()),
        Err(object_store::Error::NotFound { .. }) => None,
        Err(error) => panic!("{error}"),
    }
}

async fn names(store: &LocalStore) -> Vec<String> {
    let all: Vec<_> = store.list(None).try_collect().await.unwrap();
    all.into_iter().map(|meta| meta.location.to_string()).collect()
}

/// The ways to write an object.
#[derive(Clone, Copy, Debug)]
enum Write {
    Put,
    Create,
    Parts,
}

async fn write(store: &LocalStore, path: &Path, how: Write, byte: u8) -> object_store::Result<()> {
    let payload = PutPayload::from(vec![byte; 50]);
    match how {
        Write::Put => store.put(path, payload).await.map(drop),
        Write::Create => store.put_opts(path, payload, PutMode::Create.into()).await.map(drop),
        Write::Parts => {
            let upload = store.put_multipart(path).await?;
            let mut parts = WriteMultipart::new_with_chunk_size(upload, 20);
            parts.write(&[byte; 50]);
            parts.finish().await.map(drop)
        }
    }
}

/// Crashes the process or the machine at each disk operation of a write in turn, restarts, and
/// crashes again. The object must then be either complete or absent. It must be complete if the
/// write succeeded or if a process has read the object.
#[tokio::test]
async fn written_or_read_objects_survive_crashes() {
    for how in [Write::Put, Write::Create, Write::Parts] {
        for at in 1..40 {
            for seed in 0..12 {
                let disk = SimDisk::new(seed);
                let p = path("tenant/deep/object");
                let store = open(&disk);
                disk.crash_at(at, if seed % 3 == 0 { Crash::Power } else { Crash::Process });
                let written = write(&store, &p, how, 1).await.is_ok();
                drop(store);
                disk.crash(Crash::Process);
                let disk = disk.reboot();
                let found = read(&open(&disk), &p).await;
                let case = format!("{how:?} {at} {seed}");
                assert!(found.is_some() || !written, "{case}: object lost after a process crash");
                disk.crash(Crash::Power);
                let disk = disk.reboot();
                let store = open(&disk);
                let after = read(&store, &p).await;
                assert_eq!(
                    after.is_some(),
                    found.is_some(),
                    "{case}: object lost after it was read"
                );
                if let Some(bytes) = &after {
                    assert_eq!(bytes, &[1; 50], "{case}");
                }
                assert_eq!(names(&store).await.len(), usize::from(after.is_some()), "{case}");
                assert_eq!(disk.list(&FilePath::new(ROOT).join(SCRATCH)).unwrap().len(), 0);
            }
        }
    }
}

/// If creating an object fails with `AlreadyExists`, the existing object must survive a crash, even
/// if its writer did not finish syncing it.
#[tokio::test]
async fn object_is_durable_when_create_returns_already_exists() {
    for seed in 0..20 {
        let disk = SimDisk::new(seed);
        let store = open(&disk);
        let p = path("t/object");
        write(&store, &path("t/other"), Write::Put, 9).await.unwrap();
        // Fail the last sync of the creation, which is the directory sync.
        disk.fail_sync(2);
        write(&store, &p, Write::Create, 1).await.unwrap_err();
        let error = write(&store, &p, Write::Create, 2).await.unwrap_err();
        assert!(matches!(error, object_store::Error::AlreadyExists { .. }), "{error}");
        disk.crash(Crash::Power);
        let found = read(&open(&disk.reboot()), &p).await;
        assert_eq!(found, Some(vec![1; 50]), "seed {seed}");
    }
}

/// Writing an object syncs its data, its directory entry, and the entry of each newly created
/// directory. Looking up a missing object syncs nothing.
#[tokio::test]
async fn each_new_directory_is_synced_once() {
    let disk = SimDisk::new(1);
    let store = open(&disk);
    write(&store, &path("other/object"), Write::Put, 1).await.unwrap();
    let syncs = |before: u64| disk.syncs() - before;
    let before = disk.syncs();
    assert_eq!(read(&store, &path("t/catalog/hint")).await, None);
    assert_eq!(syncs(before), 0);
    // Syncs: the object's data, its name, and the names of `t`, `blocks` and `1`.
    write(&store, &path("t/blocks/1/a"), Write::Put, 1).await.unwrap();
    assert_eq!(syncs(before), 5);
    write(&store, &path("t/blocks/1/b"), Write::Put, 1).await.unwrap();
    assert_eq!(syncs(before), 7);
    // Syncs: the object's data, its name, and the name of `catalog`.
    write(&store, &path("t/catalog/1"), Write::Create, 1).await.unwrap();
    assert_eq!(syncs(before), 10);
}

#[tokio::test]
async fn scratch_files_are_removed_after_their_process_exits() {
    let disk = SimDisk::new(1);
    let scratch = FilePath::new(ROOT).join(SCRATCH);
    let first = open(&disk);
    let mut upload = first.put_multipart(&path("t/x")).await.unwrap();
    upload.put_part(vec![1; 10].into()).await.unwrap();
    // A second process opens the store while the first one is uploading.
    let second = open(&disk);
    assert_eq!(disk.list(&scratch).unwrap().len(), 1);
    assert_eq!(names(&second).await, Vec::<String>::new());
    upload.complete().await.unwrap();
    assert_eq!(names(&second).await, ["t/x"]);
    assert_eq!(disk.list(&scratch).unwrap().len(), 0);
    let upload = first.put_multipart(&path("t/y")).await.unwrap();
    disk.crash(Crash::Process);
    drop(upload);
    let disk = disk.reboot();
    assert_eq!(disk.list(&scratch).unwrap().len(), 1);
    assert_eq!(names(&open(&disk)).await, ["t/x"]);
    assert_eq!(disk.list(&scratch).unwrap().len(), 0);
}

#[tokio::test]
async fn local_store_operations_work_on_a_real_disk() {
    let dir = tempfile::tempdir().unwrap();
    let open = || LocalStore::open(Arc::new(RealDisk), dir.path()).unwrap();
    let store = open();
    let mut upload = store.put_multipart(&path("a/big")).await.unwrap();
    let other = open();
    // Larger than `READ_BYTES`.
    let bytes: Vec<u8> = (0..9 << 20).map(|n: u32| (n % 251) as u8).collect();
    upload.put_part(bytes.clone().into()).await.unwrap();
    upload.complete().await.unwrap();
    assert!(read(&other, &path("a/big")).await.unwrap() == bytes);
    let copy = path("b/c/copy");
    other.copy(&path("a/big"), &copy).await.unwrap();
    other.copy_if_not_exists(&path("a/big"), &copy).await.unwrap_err();
    other.delete(&path("a/big")).await.unwrap();
    assert!(!dir.path().join("a").exists());
    assert_eq!(names(&store).await, ["b/c/copy"]);
    assert!(read(&store, &copy).await.unwrap() == bytes);
    store.rename(&copy, &path("b/d")).await.unwrap();
    assert_eq!(names(&store).await, ["b/d"]);
    for bad in [SCRATCH, "~scratch/x"] {
        store.put(&path(bad), PutPayload::new()).await.unwrap_err();
    }
    std::fs::write(dir.path().join(SCRATCH).join("left"), "x").unwrap();
    drop(open());
    assert!(!dir.path().join(SCRATCH).join("left").exists());
}
