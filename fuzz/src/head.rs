//! Fuzz checks for the recovery of an ingester's recent data (the head) after a restart.
//!
//! The inputs are arbitrary records in a WAL segment, and corrupted seal files, which store the
//! head's chunks on local disk. All checksums are valid, so that the corrupt data reaches the
//! decoders. Opening the partition may fail, but nothing may panic.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use tokio::runtime::{Builder, Runtime};
use varve_disk::{Disk, SimDisk, read_file};
use varve_head::{AppendContext, AppendLimits, HeadConfig, Metrics, Partition};
use varve_model::{PageBuilder, TimeRange};
use varve_runtime::ManualClock;
use varve_wal::{SegmentLog, SegmentLogConfig};

use crate::seed::{self, NOW_MS, Seeds, tenant};

const LOG: &str = "/data/log";
const HEAD: &str = "/data/head";
const SEGMENT: usize = 64 << 10;

fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_time().build();
        runtime.expect("failed to build the runtime")
    })
}

/// Opens the WAL and the partition. Returns `None` if either fails to open.
async fn open(disk: &SimDisk) -> Option<Arc<Partition>> {
    let config = SegmentLogConfig {
        segment_bytes: SEGMENT as u64,
        stepped: true,
        ..SegmentLogConfig::default()
    };
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let log = SegmentLog::open(Arc::clone(&disk), Path::new(LOG), config).ok()?;
    let metrics = Metrics::new(&prometheus::Registry::new()).expect("failed to register metrics");
    let clock = Arc::new(ManualClock::new(NOW_MS));
    let (dir, part) = (PathBuf::from(HEAD), log.partition(0));
    Partition::open(dir, disk, part, HeadConfig::default(), clock, metrics).await.ok()
}

/// Runs the main operations on a recovered partition: reading, appending, selecting samples for
/// upload (cutting) and writing them to local files (sealing).
async fn exercise_partition(partition: &Partition) {
    for series in partition.select(&tenant(), &[], TimeRange::ALL) {
        let _ = series.map(|series| series.decode(TimeRange::ALL).is_ok());
    }
    let memory = varve_runtime::memory::MemoryPool::new(u64::MAX).lease();
    let (mut page, interrupt) = (PageBuilder::default(), varve_runtime::Interrupt::default());
    let _ = partition.exemplars(&tenant(), &[Vec::new()], TimeRange::ALL, &memory, &interrupt);
    let _ = partition.label_names(&tenant(), &[], TimeRange::ALL, &mut page, &interrupt);
    partition.metadata(&tenant(), None, 0);
    for cut in partition.unfinished_cuts() {
        for tenant in partition.cut_tenants(&cut) {
            let _ = partition.cut_series(&cut, &tenant).map(|all| all.count());
        }
    }
    let _ = partition
        .append(seed::batch(7).encode(), AppendLimits::default(), AppendContext::default())
        .await;
    for key in partition.uncut() {
        let _ = partition.cut(key.window_end, true).await;
    }
    let _ = partition.seal().await;
    partition.stats();
}

fn put(disk: &SimDisk, path: &Path, bytes: &[u8]) {
    let file = disk.create(path).expect("failed to create the file");
    file.write_at(0, &[IoSlice::new(bytes)]).expect("failed to write the file");
}

/// Recovers a partition from a WAL segment with arbitrary records for partitions 0 and 1.
///
/// Each record in the input consists of three bytes and a payload. The bytes are the record kind,
/// the payload length and a selector. Selectors up to 250 use the next log index, 251 to 254 use an
/// unexpected index, and 255 assigns the record to partition 1.
pub(crate) fn log(bytes: &[u8]) {
    let (mut records, mut count, mut next) = (Vec::new(), 0u32, 1u64);
    let mut rest = bytes;
    while let [kind, len, shift, tail @ ..] = rest {
        let (payload, tail) = tail.split_at(usize::from(*len).min(tail.len()));
        let index = match shift {
            0..=250 => next,
            251 => next.wrapping_sub(1),
            252 => next + 1,
            253 => 0,
            254 => u64::MAX,
            255 => next,
        };
        next = index.wrapping_add(1);
        record(&mut records, (u32::from(*shift == 255), *kind, index), payload);
        (rest, count) = (tail, count + 1);
    }
    records.truncate(SEGMENT / 2);
    let mut segment = header(&[1, 0, 0]);
    segment.resize(FIRST_BATCH, 0);
    segment.extend(batch(records.len() as u32, count));
    segment.extend(records);
    segment.resize(SEGMENT, 0);
    let disk = SimDisk::new(0);
    disk.create_dir_all(Path::new(LOG)).expect("failed to create directories");
    put(&disk, &Path::new(LOG).join("00000000.segment"), &segment);
    runtime().block_on(async {
        if let Some(partition) = open(&disk).await {
            exercise_partition(&partition).await;
        }
    });
}

/// Offset of the first batch in a segment (see docs/formats/wal.md).
const FIRST_BATCH: usize = 4096;
const GENERATION: u64 = 1;

fn header(fields: &[u64; 3]) -> Vec<u8> {
    let mut out = b"VARVELOG".to_vec();
    out.extend(1u32.to_le_bytes());
    out.extend([0; 4]);
    fields.iter().for_each(|field| out.extend(field.to_le_bytes()));
    out.extend([0; 8]);
    out.extend(crc32c::crc32c(&out).to_le_bytes());
    out.extend([0; 4]);
    out
}

fn batch(body: u32, records: u32) -> Vec<u8> {
    let mut rest = Vec::new();
    rest.extend(body.to_le_bytes());
    rest.extend(records.to_le_bytes());
    for field in [GENERATION, FIRST_BATCH as u64, FIRST_BATCH as u64, 0] {
        rest.extend(field.to_le_bytes());
    }
    let crc = crc32c::crc32c(&rest).to_le_bytes();
    [&b"VBAT"[..], &crc, &rest].concat()
}

fn record(out: &mut Vec<u8>, (partition, kind, index): (u32, u8, u64), payload: &[u8]) {
    let mut header = [0; 32];
    header[..4].copy_from_slice(&(payload.len() as u32).to_le_bytes());
    header[8..12].copy_from_slice(&partition.to_le_bytes());
    header[12] = kind;
    header[16..24].copy_from_slice(&1u64.to_le_bytes());
    header[24..].copy_from_slice(&index.to_le_bytes());
    let crc = crc32c::crc32c(&GENERATION.to_le_bytes());
    let crc = crc32c::crc32c_append(crc32c::crc32c_append(crc, &header), payload);
    header[4..8].copy_from_slice(&crc.to_le_bytes());
    out.extend(header);
    out.extend(payload);
    out.resize(out.len().next_multiple_of(8), 0);
}

/// Recovers a small partition after corrupting one of its seal files. The partition has been sealed
/// (written to local files) twice.
///
/// The first input byte selects the file. Each following group of three bytes is a 16-bit
/// little-endian offset and a mask to XOR at that offset.
pub(crate) fn seal(bytes: &[u8]) {
    static GOLDEN: OnceLock<Vec<(PathBuf, Vec<u8>)>> = OnceLock::new();
    let golden = GOLDEN.get_or_init(|| runtime().block_on(golden()));
    let Some((choice, changes)) = bytes.split_first() else { return };
    let in_head = || golden.iter().filter(|(path, _)| path.starts_with(HEAD));
    let Some((chosen, _)) = in_head().nth(usize::from(*choice) % in_head().count()) else { return };
    let disk = SimDisk::new(0);
    for dir in [LOG, HEAD] {
        disk.create_dir_all(Path::new(dir)).expect("failed to create directories");
    }
    for (path, content) in golden {
        let mut content = content.clone();
        if path == chosen {
            for change in changes.as_chunks::<3>().0 {
                let at = usize::from(u16::from_le_bytes([change[0], change[1]])) % content.len();
                content[at] ^= change[2];
            }
            fix_checksums(&mut content);
        }
        put(&disk, path, &content);
    }
    runtime().block_on(async {
        if let Some(partition) = open(&disk).await {
            exercise_partition(&partition).await;
        }
    });
}

/// Recomputes the checksums of a seal file (see docs/formats/seal.md).
fn fix_checksums(file: &mut [u8]) {
    let end = file.len();
    if !file.ends_with(b"VRVCHNK3") {
        let crc = crc32c::crc32c(&file[..end - 4]);
        file[end - 4..].copy_from_slice(&crc.to_le_bytes());
        return;
    }
    let footer = end - 36;
    let index = u64::from_le_bytes(file[footer..footer + 8].try_into().expect("8 bytes")) as usize;
    if (8..=footer).contains(&index) {
        let sums = [crc32c::crc32c(&file[8..index]), crc32c::crc32c(&file[index..footer])];
        for (n, sum) in sums.iter().enumerate() {
            let at = footer + 16 + 4 * n;
            file[at..at + 4].copy_from_slice(&sum.to_le_bytes());
        }
    }
    let crc = crc32c::crc32c(&file[footer..footer + 24]);
    file[footer + 24..footer + 28].copy_from_slice(&crc.to_le_bytes());
}

/// Returns the valid WAL and seal files that the fuzzer corrupts.
///
/// The partition has all series types, samples that were selected for upload but not uploaded (an
/// unshipped cut), and WAL entries after the last seal.
async fn golden() -> Vec<(PathBuf, Vec<u8>)> {
    let disk = SimDisk::new(0);
    let partition = open(&disk).await.expect("failed to open the partition");
    for step in 0..3 {
        let appended = partition
            .append(seed::batch(step).encode(), AppendLimits::default(), AppendContext::default())
            .await;
        appended.expect("failed to append the batch");
        if step == 1 {
            partition.cut(NOW_MS, true).await.expect("failed to cut the window");
        }
        if step < 2 {
            partition.seal().await.expect("failed to seal the partition");
        }
    }
    drop(partition);
    let mut files = Vec::new();
    for dir in [LOG, HEAD] {
        for name in disk.list(Path::new(dir)).expect("failed to list the directory") {
            let path = Path::new(dir).join(name);
            let bytes = read_file(&disk, &path, 1 << 20).expect("failed to read the file");
            files.push((path, bytes));
        }
    }
    files
}

/// Returns one record of each kind, with a write batch as its payload.
pub(crate) fn log_seeds() -> Seeds {
    let mut batch = seed::batch(0);
    batch.series.truncate(1);
    let payload = batch.encode();
    let len = u8::try_from(payload.len()).expect("the batch fits in a record");
    (0..8).map(|kind| [&[kind, len, 0], &payload[..]].concat()).collect()
}

/// Returns the first seal files without changes.
pub(crate) fn seal_seeds() -> Seeds {
    (0..4).map(|choice| vec![choice]).collect()
}
