"""A client that continuously writes samples and checks that queries return all of them."""

import struct
import threading
import time

import requests

from cluster.certificates import CA_CERT
from cluster.host import LOGS, background, wait_until

# Each tenant's series map to a partition that depends on the tenant. Use several tenants to reach
# all pods.
TENANTS = [f"team-{number}" for number in range(8)]
SERIES = 10  # Per tenant.


class Writer:
    def __init__(self, write_url, read_url, token=None):
        self._write_url, self._read_url = write_url, read_url
        self._session = requests.Session()
        self._session.headers.update({"Authorization": f"Bearer {token}"} if token else {})
        # Acknowledged timestamps by tenant. The value of each sample equals its timestamp.
        self._acknowledged = {tenant: [] for tenant in TENANTS}
        self._stopping = threading.Event()
        self._mismatches = []
        self.retries, self.longest_wait = 0, 0.0
        self._thread = background(self._loop)

    def wait_for_progress(self):
        """Waits until each tenant has completed two more writes and queries."""
        target = len(self._acknowledged[TENANTS[-1]]) + 3
        wait_until(
            "writes make progress",
            lambda: self._mismatches or len(self._acknowledged[TENANTS[-1]]) >= target,
        )
        assert not self._mismatches, self._mismatches

    def stop(self):
        self._stopping.set()
        self._thread.join()

    def verify(self):
        """Stops after some more writes, verifies the stored samples and returns their count."""
        self.wait_for_progress()
        self.stop()
        return self.verify_stored()

    def verify_stored(self, allow_warnings=False):
        """Asserts that exactly the acknowledged samples are stored, and returns their count."""
        for tenant, times in self._acknowledged.items():
            result = self._query(tenant, "written[1d]", allow_warnings)
            assert len(result) == SERIES, f"{tenant} has {len(result)} series"
            for series in result:
                samples = [(round(t * 1000), int(value)) for t, value in series["values"]]
                differing = set(samples) ^ set(zip(times, times))
                assert len(samples) == len(times) and not differing, (tenant, sorted(differing))
        return SERIES * sum(map(len, self._acknowledged.values()))

    def warnings(self):
        """Returns the warnings of a query for the samples of one tenant."""
        return self._send_query(TENANTS[0], "written[1d]", is_partial=True).get("warnings")

    def _loop(self):
        while not self._stopping.wait(0.2):
            for tenant, times in self._acknowledged.items():
                now = time.time_ns() // 1_000_000
                self._post(
                    f"{self._write_url}/api/v1/write",
                    tenant,
                    _encode_write_request(now),
                    _REMOTE_WRITE,
                )
                times.append(now)
                result = self._query(tenant, "sum(count_over_time(written[1d]))")
                if [series["value"][1] for series in result] != [str(SERIES * len(times))]:
                    self._mismatches.append(f"{tenant} wrote {SERIES * len(times)}, got {result}")

    def _query(self, tenant, query, allow_warnings=False):
        response = self._send_query(tenant, query, is_partial=allow_warnings)
        assert allow_warnings or not response.get("warnings"), response["warnings"]
        return response["data"]["result"]

    def _send_query(self, tenant, query, is_partial):
        form = {"query": query, "partial_response": str(is_partial).lower()}
        return self._post(f"{self._read_url}/api/v1/query", tenant, form, {}).json()

    def _post(self, url, tenant, body, headers):
        """Sends a POST request. Like Prometheus, retries network errors and unavailable data."""
        options = {"headers": headers | {"X-Scope-OrgID": tenant}, "verify": str(CA_CERT)}
        started = time.monotonic()
        while time.monotonic() - started < 120:
            try:
                response = self._session.post(url, body, timeout=5, **options)
                is_unreadable = '"unreadable":true' in response.headers.get("X-Varve-Coverage", "")
                if response.status_code < 500 and not is_unreadable:
                    break
                _log(url, tenant, response.text)
            except requests.RequestException as error:
                _log(url, tenant, error)
            self.retries += 1
            time.sleep(0.2)
        else:
            raise AssertionError(f"requests to {url} failed for two minutes; see writer.log")
        assert response.ok, f"{url}: {response.status_code} {response.text}"
        elapsed = time.monotonic() - started
        if elapsed > 1:
            _log(url, tenant, f"took {elapsed:.1f} s")
        self.longest_wait = max(self.longest_wait, elapsed)
        return response


def _log(*args):
    with open(LOGS / "writer.log", "a") as log:
        print(time.strftime("%T", time.gmtime()), *args, file=log)


_REMOTE_WRITE = {"Content-Type": "application/x-protobuf", "Content-Encoding": "snappy"}


def _encode_write_request(now):
    """Returns a remote write 1.0 WriteRequest, encoded as a single Snappy literal."""
    sample = _field(2, b"\x09" + struct.pack("<d", now) + b"\x10" + _varint(now))
    series = (_label("__name__", "written") + _label("n", str(n)) + sample for n in range(SERIES))
    payload = b"".join(_field(1, encoded) for encoded in series)
    return _varint(len(payload)) + struct.pack("<BH", 61 << 2, len(payload) - 1) + payload


def _label(name, value):
    return _field(1, _field(1, name.encode()) + _field(2, value.encode()))


def _field(number, data):
    return bytes([number << 3 | 2]) + _varint(len(data)) + data


def _varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)
