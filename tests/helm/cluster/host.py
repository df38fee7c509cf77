"""Helpers that run commands, start daemons and wait for conditions on the test host."""

import os
import pathlib
import subprocess
import threading
import time
import traceback

REPOSITORY = pathlib.Path(__file__).resolve().parents[3]
# STATE is deleted after the test run. LOGS is kept for debugging.
STATE = pathlib.Path(os.environ["STATE"])
LOGS = pathlib.Path(os.environ["LOGS"])

_processes, _thread_errors = [], []


def run(*command, stdin=None):
    """Runs a command and returns its stdout. Raises RuntimeError with all output if it fails."""
    args = [str(arg) for arg in command]
    result = subprocess.run(args, input=stdin, capture_output=True, text=True, cwd=REPOSITORY)
    if result.returncode != 0:
        raise RuntimeError(f"{' '.join(args)}: {result.stdout}{result.stderr}")
    return result.stdout


def start(name, *command):
    """Starts a process that logs to `name`.log. It is killed when the test run ends."""
    with open(LOGS / f"{name}.log", "ab") as log:
        args = [str(arg) for arg in command]
        process = subprocess.Popen(args, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    _processes.append(process)
    return process


def background(target):
    """Runs `target` in a thread. If it raises an exception, the next `wait_until` fails."""

    def guarded():
        try:
            target()
        except Exception:
            _thread_errors.append(traceback.format_exc())

    thread = threading.Thread(target=guarded, daemon=True)
    thread.start()
    return thread


def wait_until(description, condition, seconds=300):
    """Polls `condition` and returns its first truthy result. Retries OSError and RuntimeError."""
    deadline = time.monotonic() + seconds
    while not _thread_errors:
        try:
            if last := condition():
                return last
        except (OSError, RuntimeError) as error:
            last = error
        if time.monotonic() > deadline:
            raise AssertionError(
                f"timed out after {seconds} s waiting until {description} ({last!r}); see {LOGS}"
            )
        time.sleep(1)
    raise AssertionError(
        f"a thread failed while waiting until {description}: {_thread_errors.pop()}"
    )
