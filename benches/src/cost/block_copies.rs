//! Builds large local buckets from copies of one block.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use ulid::Ulid;

use super::process::{link, output};
use super::setup::Setup;
use crate::clock::now_ms;

const META_FILE: &str = "block.json";

/// A block in a local bucket.
#[derive(Debug)]
pub struct Block {
    dir: PathBuf,
    meta: Value,
}

impl Block {
    /// Returns the raw block of the default tenant that covers `length_ms`.
    ///
    /// # Errors
    /// Fails if the bucket has no such block.
    pub fn find(bucket: &Path, length_ms: i64) -> io::Result<Self> {
        for entry in std::fs::read_dir(bucket.join("anonymous/blocks"))? {
            let dir = entry?.path();
            let meta = serde_json::from_slice(&std::fs::read(dir.join(META_FILE))?)?;
            let block = Self { dir, meta };
            if block.length_ms() == length_ms && block.meta["resolution"].as_i64().unwrap_or(0) == 0
            {
                return Ok(block);
            }
        }
        Err(io::Error::other(format!("the bucket has no raw block of {length_ms} ms")))
    }

    fn length_ms(&self) -> i64 {
        let time = |key: &str| self.meta["range"][key].as_i64().unwrap_or(0);
        time("end") - time("start")
    }

    /// Extends the block's sample file with zeros to `mebibytes`, and updates its checksum. Queries
    /// cannot read the result.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn pad(&mut self, mebibytes: u64) -> io::Result<()> {
        let (name, size) = ("samples.parquet", mebibytes << 20);
        let mut file = File::options().read(true).write(true).open(self.dir.join(name))?;
        file.set_len(size)?;
        let mut checksum = crc32c::Crc32cWriter::new(io::sink());
        io::copy(&mut file, &mut checksum)?;
        let entry = &mut self.meta["files"][name];
        (entry["size"], entry["crc32c"]) = (json!(size), json!(checksum.crc32c()));
        Ok(())
    }

    /// Copies the block to `ranges` consecutive time ranges that end with its own, and to
    /// `partitions` partitions in each range.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn copy(
        &self,
        bucket: &Path,
        tenant: &str,
        ranges: u32,
        partitions: u32,
    ) -> io::Result<()> {
        // A file has a limited number of hard links, so each tenant gets its own files.
        let (source, created_ms) = (bucket.join("source"), now_ms() as u64);
        std::fs::create_dir_all(&source)?;
        // This includes the marks. A catalog rebuild omits a compacted block that has none.
        for entry in std::fs::read_dir(&self.dir)? {
            let file = entry?.file_name();
            if file != META_FILE {
                std::fs::copy(self.dir.join(&file), source.join(&file))?;
            }
        }
        for number in 0..ranges * partitions {
            let (mut meta, id) = (self.meta.clone(), Ulid::from_parts(created_ms, number.into()));
            (meta["id"], meta["tenant"], meta["sources"]) =
                (json!(id.to_string()), json!(tenant), json!([]));
            let shift_ms = -i64::from(number / partitions) * self.length_ms();
            let times =
                ["/min_time", "/max_time", "/range/start", "/range/end"].map(|key| (key, shift_ms));
            for (pointer, shift) in
                times.into_iter().chain([("/partition", i64::from(number % partitions))])
            {
                if let Some(field) = meta.pointer_mut(pointer) {
                    *field = json!(field.as_i64().unwrap_or(0) + shift);
                }
            }
            let copy = bucket.join(format!("{tenant}/blocks/{id}"));
            link(&source, &copy)?;
            std::fs::write(copy.join(META_FILE), meta.to_string())?;
        }
        std::fs::remove_dir_all(source)
    }
}

/// Lists all blocks of a server's bucket in their catalogs.
///
/// # Errors
/// Fails unless the catalogs of `tenants` tenants list `blocks` blocks each.
pub fn rebuild_catalogs(setup: &Setup, tenants: u32, blocks: u32) -> io::Result<()> {
    let mut command = Command::new(&setup.program);
    command.args(["tools", "bucket", "rebuild-catalog", "--bucket-url"]).arg(setup.bucket_dir());
    let text = output(&mut command)?;
    match text.matches(&format!("lists {blocks} blocks")).count() == tenants as usize {
        true => Ok(()),
        false => {
            Err(io::Error::other(format!("expected {tenants} catalogs of {blocks} blocks: {text}")))
        }
    }
}
