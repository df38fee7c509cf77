"""Commands, daemons and waiting, on the machine that the test runs on."""

import os
import pathlib
import subprocess
import threading
import time
import traceback

REPOSITORY = pathlib.Path(__file__).resolve().parents[3]
# What goes with the test, and what stays for whoever has to find out why it failed.
STATE = pathlib.Path(os.environ["STATE"])
LOGS = pathlib.Path(os.environ["LOGS"])

_processes, _faults = [], []


def run(*command, stdin=None):
    """What a command prints; an error with all that it said if it fails."""
    words = [str(word) for word in command]
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, cwd=REPOSITORY)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(words)}: {done.stdout}{done.stderr}")
    return done.stdout


def start(name, *command):
    """A process that writes to the log of this name. It ends with the test at the latest."""
    with open(LOGS / f"{name}.log", "ab") as log:
        words = [str(word) for word in command]
        process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    _processes.append(process)
    return process


def background(work):
    """A thread. If it fails, so does whoever waits for anything afterwards."""

    def guarded():
        try:
            work()
        except Exception:
            _faults.append(traceback.format_exc())

    thread = threading.Thread(target=guarded, daemon=True)
    thread.start()
    return thread


def until(what, look, seconds=300):
    """The first true result of `look`, which may fail meanwhile."""
    deadline = time.monotonic() + seconds
    while not _faults:
        try:
            if last := look():
                return last
        except (OSError, RuntimeError) as error:
            last = error
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {seconds} s: {what} ({last!r}); logs are in {LOGS}")
        time.sleep(1)
    raise AssertionError(f"while waiting until {what}: {_faults.pop()}")
