"""Builds large buckets from copies of one block."""

import json
import shutil
import subprocess


def copy_block(block, tenant_dir, count):
    """Copies a block to `count` (at most 1,000) consecutive time ranges, ending with its own."""
    for age in range(count):
        meta = json.loads((block / "block.json").read_text())
        meta |= {"id": f"{meta['id'][:-3]}{age:03}", "tenant": tenant_dir.name, "sources": []}
        shift = age * (meta["range"]["end"] - meta["range"]["start"])
        for times, keys in (meta, ("min_time", "max_time")), (meta["range"], ("start", "end")):
            times.update({key: times[key] - shift for key in keys})
        copy = shutil.copytree(block, tenant_dir / "blocks" / meta["id"])
        (copy / "block.json").write_text(json.dumps(meta))


def rebuild_catalog(binary, bucket_dir):
    """Lists all blocks of a local bucket in its catalogs, and returns the tool's output."""
    command = [binary, "tools", "bucket", "rebuild-catalog", "--bucket-url", f"file://{bucket_dir}"]
    return subprocess.check_output(command, text=True)
