//! Decompresses zstd request bodies within the tenant's size limit and the request's memory.
//!
//! The frames are decoded directly into the result. The decoder therefore allocates no window,
//! whatever size a frame requests, and the result is the only memory that grows with the input.
//! See docs/design/processes.md.

use varve_model::{Error, ErrorKind, RequestMemory, TenantId};
use varve_service::decode_message;
use zstd::zstd_safe::zstd_sys::ZSTD_ErrorCode::ZSTD_error_dstSize_tooSmall;
use zstd::zstd_safe::{self, ErrorCode};

/// The compression ratio that is assumed at first for a frame without a content size.
const INITIAL_RATIO: u64 = 4;
/// The cost of a compressed byte, in bytes of output. Small blocks can each need new code tables.
const INPUT_COST: usize = 16;
/// The error of a buffer that is too small. The library returns negated error numbers.
const BUFFER_TOO_SMALL: ErrorCode = (ZSTD_error_dstSize_tooSmall as usize).wrapping_neg();

/// Decompresses one or more frames to at most `limit` bytes. The capacity of the result is charged
/// to `memory` before it is allocated.
///
/// # Errors
/// Returns `TooLarge` if the content exceeds `limit`, `Invalid` if the body is corrupt, or the error
/// of a failed charge.
pub(crate) fn decompress(
    body: &[u8],
    limit: usize,
    memory: &RequestMemory,
) -> Result<Vec<u8>, Error> {
    let mut decoder = Decoder::new(body, limit)?;
    loop {
        if let Some(plain) = decoder.attempt(memory)? {
            return Ok(plain);
        }
    }
}

/// Decompresses like [`decompress`], from an async task. Only a bounded amount of work runs on the
/// serving thread, and the rest waits for a CPU core.
///
/// # Errors
/// Fails like [`decompress`].
pub(crate) async fn decompress_for(
    tenant: &TenantId,
    body: &[u8],
    limit: usize,
    memory: &RequestMemory,
) -> Result<Vec<u8>, Error> {
    let (tenant, input_cost) = (tenant.as_str(), body.len().saturating_mul(INPUT_COST));
    let mut decoder = decode_message(tenant, input_cost, || Decoder::new(body, limit)).await?;
    let mut total_cost = 0_usize;
    loop {
        total_cost = total_cost.saturating_add(decoder.capacity.max(input_cost));
        if let Some(plain) = decode_message(tenant, total_cost, || decoder.attempt(memory)).await? {
            return Ok(plain);
        }
    }
}

/// Decompresses a body into buffers of increasing size, until the content fits.
struct Decoder<'a> {
    body: &'a [u8],
    /// Whether every frame declares its content size.
    is_size_known: bool,
    /// The buffer size of the next attempt, in bytes.
    capacity: usize,
    limit: usize,
}

impl<'a> Decoder<'a> {
    fn new(body: &'a [u8], limit: usize) -> Result<Self, Error> {
        let FrameSizes { declared, undeclared } = frame_sizes(body)?;
        if declared > limit as u64 {
            return Err(too_large(limit));
        }
        let estimate = declared.saturating_add(undeclared.saturating_mul(INITIAL_RATIO));
        let capacity = estimate.min(limit as u64) as usize;
        Ok(Self { body, is_size_known: undeclared == 0, capacity, limit })
    }

    /// Returns the content, or `None` if it needs another attempt with a larger buffer.
    fn attempt(&mut self, memory: &RequestMemory) -> Result<Option<Vec<u8>>, Error> {
        let Self { body, is_size_known, capacity, limit } = *self;
        memory.charge(capacity)?;
        let mut plain = Vec::with_capacity(capacity);
        match zstd_safe::decompress(&mut plain, body) {
            Ok(_) => Ok(Some(plain)),
            Err(BUFFER_TOO_SMALL) if is_size_known => {
                Err(invalid("a frame is longer than its declared content size"))
            }
            Err(BUFFER_TOO_SMALL) if capacity == limit => Err(too_large(limit)),
            Err(BUFFER_TOO_SMALL) => {
                memory.refund(capacity);
                self.capacity = capacity.saturating_mul(2).min(limit);
                Ok(None)
            }
            Err(code) => Err(invalid(zstd_safe::get_error_name(code))),
        }
    }
}

/// The sizes that the frame headers of a body reveal, in bytes.
#[derive(Default)]
struct FrameSizes {
    /// The sum of the declared content sizes.
    declared: u64,
    /// The compressed size of the frames that declare no content size.
    undeclared: u64,
}

fn frame_sizes(mut body: &[u8]) -> Result<FrameSizes, Error> {
    let mut sizes = FrameSizes::default();
    loop {
        // Only standard and skippable frames are accepted. The library would pass the formats from
        // before zstd 1.0 to separate, unmaintained decoders.
        if !matches!(body, [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..]) {
            return Err(invalid("expected the magic number of a frame"));
        }
        let length = zstd_safe::find_frame_compressed_size(body);
        let length = length.map_err(|code| invalid(zstd_safe::get_error_name(code)))?;
        match zstd_safe::get_frame_content_size(body) {
            Ok(Some(size)) => sizes.declared = sizes.declared.saturating_add(size),
            Ok(None) => sizes.undeclared += length as u64,
            Err(_) => return Err(invalid("malformed frame header")),
        }
        body = body.get(length..).unwrap_or_default();
        if body.is_empty() {
            return Ok(sizes);
        }
    }
}

fn too_large(limit: usize) -> Error {
    let message = format!(
        "body decompresses to more than the limit of {limit} bytes (max_decompressed_bytes)"
    );
    Error::new(ErrorKind::TooLarge, message)
}

fn invalid(cause: &str) -> Error {
    Error::invalid(format!("failed to decompress request body with zstd: {cause}"))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};

    use futures::FutureExt;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use varve_runtime::run_cpu_intensive;

    use super::*;

    const LIMIT: usize = 1 << 20;
    const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

    fn frame(plain: &[u8], has_size: bool) -> Vec<u8> {
        match has_size {
            true => zstd::bulk::compress(plain, 1).unwrap(),
            false => zstd::encode_all(plain, 1).unwrap(),
        }
    }

    /// Returns a frame with the given header after its magic number, and `blocks` blocks that each
    /// expand from four bytes to 128 KiB.
    fn bomb(header: &[u8], blocks: usize) -> Vec<u8> {
        let mut blocks = vec![[0x02, 0, 0x10, b'a']; blocks];
        blocks.last_mut().unwrap()[0] |= 1;
        [&MAGIC[..], header, blocks.as_flattened()].concat()
    }

    /// Decompresses with an account that fails above the limit, and returns the length.
    fn length(body: &[u8]) -> Result<usize, ErrorKind> {
        let memory = RequestMemory::new(usize::MAX, "", |bytes| match bytes <= LIMIT {
            true => Ok(()),
            false => Err(Error::new(ErrorKind::Unavailable, "")),
        });
        decompress(body, LIMIT, &memory).map(|plain| plain.len()).map_err(|error| error.kind)
    }

    #[test]
    fn window_size_costs_no_memory_and_bombs_stop_at_the_limit() {
        // These headers have no content size, and request windows of 128 KiB and 1 GiB.
        for header in [[0, 7 << 3], [0, 20 << 3]] {
            assert_eq!(length(&bomb(&header, 8)), Ok(LIMIT));
            assert_eq!(length(&bomb(&header, 9)), Err(ErrorKind::TooLarge));
            assert_eq!(length(&bomb(&header, 100_000)), Err(ErrorKind::TooLarge));
            assert_eq!(length(&bomb(&header, 1).repeat(9)), Err(ErrorKind::TooLarge));
        }
    }

    #[test]
    fn declared_sizes_are_verified() {
        let declaring = |size: u64| bomb(&[&[0xc0, 7 << 3][..], &size.to_le_bytes()].concat(), 2);
        assert_eq!(length(&declaring(256 << 10)), Ok(256 << 10));
        assert_eq!(length(&declaring(256 << 10).repeat(5)), Err(ErrorKind::TooLarge));
        assert_eq!(length(&declaring(1 << 63).repeat(2)), Err(ErrorKind::TooLarge));
        for size in [0, 1, 255 << 10, 257 << 10] {
            assert_eq!(length(&declaring(size)), Err(ErrorKind::Invalid), "{size}");
        }
    }

    #[test]
    fn only_complete_standard_and_skippable_frames_are_accepted() {
        let (good, skippable) = (frame(b"abc", true), b"\x53\x2a\x4d\x18\x01\0\0\0x");
        assert_eq!(length(&[&skippable[..], &good, skippable].concat()), Ok(3));
        for end in 0..good.len() {
            assert_eq!(length(&good[..end]), Err(ErrorKind::Invalid), "{end}");
        }
        let empty_frame_of_version_0_7 = b"\x27\xb5\x2f\xfd\0\0\xc0\0\0";
        for suffix in [&empty_frame_of_version_0_7[..], b"\0"] {
            assert_eq!(length(&[&good, suffix].concat()), Err(ErrorKind::Invalid));
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn only_expensive_bodies_wait_for_a_cpu_core() {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let barrier = Arc::new(Barrier::new(cores + 1));
        for barrier in std::iter::repeat_n(Arc::clone(&barrier), cores) {
            tokio::spawn(run_cpu_intensive("busy", move || [barrier.wait(), barrier.wait()]));
        }
        let empty_frames = frame(b"", true).repeat(20_000);
        let large = [frame(&vec![0; 3 << 20], true), bomb(&[0, 7 << 3], 24), empty_frames];
        let small = [frame(&vec![0; 1 << 20], true), frame(&vec![0; 100_000], false)];
        let (tenant, memory) = (TenantId::anonymous(), RequestMemory::default());
        let is_inline = |body: &Vec<u8>| {
            decompress_for(&tenant, body, usize::MAX, &memory).now_or_never().is_some()
        };
        // All cores are busy between these two barriers.
        barrier.wait();
        let inline = (small.each_ref().map(is_inline), large.each_ref().map(is_inline));
        barrier.wait();
        assert_eq!(inline, ([true; 2], [false; 3]));
        let plain = decompress_for(&tenant, &large[1], usize::MAX, &memory).await.unwrap();
        assert_eq!(plain.len(), 3 << 20);
    }

    proptest! {
        #[test]
        fn frames_are_decompressed_exactly_up_to_the_limit(
            parts in vec((vec(any::<u8>(), 0..200), 0..1500_usize, any::<bool>()), 1..4),
            damage in any::<(usize, u8)>(),
        ) {
            let (mut plain, mut body) = (Vec::new(), Vec::new());
            for (text, repeats, has_size) in parts {
                plain.extend(text.repeat(repeats));
                body.extend(frame(&text.repeat(repeats), has_size));
            }
            for limit in [plain.len(), usize::MAX] {
                let memory = RequestMemory::with_limit(usize::MAX, "");
                let got = decompress(&body, limit, &memory).unwrap();
                prop_assert!(got == plain && got.capacity() == memory.used());
            }
            if let Some(limit) = plain.len().checked_sub(1) {
                let error = decompress(&body, limit, &RequestMemory::default()).unwrap_err();
                prop_assert_eq!(error.kind, ErrorKind::TooLarge);
            }
            let at = damage.0 % body.len();
            body[at] = damage.1;
            prop_assert_ne!(length(&body), Err(ErrorKind::Unavailable));
        }
    }
}
