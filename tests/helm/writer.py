"""A client that writes and reads all the time, and holds answers against what was acknowledged."""

import struct
import threading
import time

import requests

from cluster.certificates import AUTHORITY
from cluster.host import LOGS, background, until

# Each tenant has its series in a partition of its own choice, so several meet all pods.
TENANTS = [f"team-{number}" for number in range(8)]
SERIES = 10


class Writer:
    def __init__(self, write_url, read_url, token=None):
        self._write_url, self._read_url = write_url, read_url
        self._session = requests.Session()
        self._session.headers.update({"Authorization": f"Bearer {token}"} if token else {})
        # The times that were acknowledged; each is its samples' value, too.
        self._times = {tenant: [] for tenant in TENANTS}
        self._stopping = threading.Event()
        self._wrong = []
        self.repeated, self.longest_wait = 0, 0.0
        self._thread = background(self._loop)

    def goes_on(self):
        """Waits until each tenant has written and read twice more."""
        wanted = len(self._times[TENANTS[-1]]) + 3
        until("writes go on", lambda: self._wrong or len(self._times[TENANTS[-1]]) >= wanted)
        assert not self._wrong, self._wrong

    def stop(self):
        self._stopping.set()
        self._thread.join()

    def check(self):
        """Each sample that was acknowledged is answered, and no other. Gives their number."""
        self.goes_on()
        self.stop()
        for tenant, times in self._times.items():
            answered = self._query(tenant, "written[1d]")
            assert len(answered) == SERIES, f"{tenant} has {len(answered)} series"
            for series in answered:
                samples = [(round(at * 1000), int(value)) for at, value in series["values"]]
                differing = set(samples) ^ set(zip(times, times))
                assert len(samples) == len(times) and not differing, (tenant, sorted(differing))
        return SERIES * sum(map(len, self._times.values()))

    def _loop(self):
        while not self._stopping.wait(0.2):
            for tenant, times in self._times.items():
                now = time.time_ns() // 1_000_000
                self._post(f"{self._write_url}/api/v1/write", tenant, _request(now), _REMOTE_WRITE)
                times.append(now)
                counted = self._query(tenant, "sum(count_over_time(written[1d]))")
                if [series["value"][1] for series in counted] != [str(SERIES * len(times))]:
                    self._wrong.append(f"{tenant} wrote {SERIES * len(times)}, got {counted}")

    def _query(self, tenant, query):
        answer = self._post(f"{self._read_url}/api/v1/query", tenant, {"query": query}, {}).json()
        assert not answer.get("warnings"), answer["warnings"]
        return answer["data"]["result"]

    def _post(self, url, tenant, body, headers):
        """Repeats what fails on the way or with 5xx, as Prometheus does."""
        options = {"headers": headers | {"X-Scope-OrgID": tenant}, "verify": str(AUTHORITY)}
        begun = time.monotonic()
        while time.monotonic() - begun < 120:
            try:
                answer = self._session.post(url, body, timeout=5, **options)
                if answer.status_code < 500:
                    break
                _log(url, tenant, answer.text)
            except requests.RequestException as error:
                _log(url, tenant, error)
            self.repeated += 1
            time.sleep(0.2)
        else:
            raise AssertionError(f"{url} has failed for two minutes: see writer.log")
        assert answer.ok, f"{url}: {answer.status_code} {answer.text}"
        waited = time.monotonic() - begun
        if waited > 1:
            _log(url, tenant, f"has taken {waited:.1f} s")
        self.longest_wait = max(self.longest_wait, waited)
        return answer


def _log(*words):
    with open(LOGS / "writer.log", "a") as log:
        print(time.strftime("%T", time.gmtime()), *words, file=log)


_REMOTE_WRITE = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}


def _request(now):
    """A WriteRequest of remote write 1.0, as one literal of Snappy."""
    sample = _field(2, b"\x09" + struct.pack("<d", now) + b"\x10" + _varint(now))
    series = (_label("__name__", "written") + _label("n", str(n)) + sample for n in range(SERIES))
    plain = b"".join(_field(1, one) for one in series)
    return _varint(len(plain)) + struct.pack("<BH", 61 << 2, len(plain) - 1) + plain


def _label(name, value):
    return _field(1, _field(1, name.encode()) + _field(2, value.encode()))


def _field(number, data):
    return bytes([number << 3 | 2]) + _varint(len(data)) + data


def _varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)
