//! Runs object storage emulators as child processes: SeaweedFS and moto (S3), and Azurite (Azure).
//!
//! Each server listens on a free local port and is killed when dropped. `tests/install-deps.sh`
//! installs them. If one is missing, its tests are reported as skipped.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::dependency::{self, Program};
use crate::process::Process;
use crate::{free_port, print_log_tail};

/// Timeout for a server to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for one connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);
/// Maximum number of times that a server is started. Another process may take a free port first,
/// and SeaweedFS 4.18 occasionally crashes during startup.
const START_ATTEMPTS: usize = 3;

/// The name of Azurite's well-known development account. See
/// <https://learn.microsoft.com/azure/storage/common/storage-use-azurite>.
pub const AZURITE_ACCOUNT: &str = "devstoreaccount1";
/// The well-known key of [`AZURITE_ACCOUNT`].
pub const AZURITE_KEY: &str =
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";

/// A server in a child process, killed when dropped. A failing test prints the end of its log.
pub struct Server {
    process: Process,
    port: u16,
    _dir: TempDir,
}

#[expect(clippy::print_stderr, reason = "the test harness shows this output if a test fails")]
impl Server {
    /// Returns the port that the server listens on at 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the server's URL, `http://127.0.0.1:<port>`.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Starts `program` and waits until it is ready. `arguments` builds the command line from a free
    /// port and an empty directory. Once the port is open, `prepare` is repeated until it succeeds.
    /// If the server exits or times out before that, a new server replaces it.
    fn start(
        program: &Program,
        arguments: impl Fn(u16, &Path) -> Vec<String>,
        prepare: impl Fn(u16) -> std::io::Result<()>,
    ) -> std::io::Result<Self> {
        let name = program.path().display();
        for _ in 0..START_ATTEMPTS {
            let dir = TempDir::new()?;
            let port = free_port();
            let mut command = program.command();
            command.args(arguments(port, dir.path())).current_dir(dir.path());
            let process =
                Process::try_start(&format!("object-store-{port}"), dir.path(), &mut command)?;
            let mut server = Self { process, port, _dir: dir };
            let Err(error) = server.wait_until_ready(&prepare) else { return Ok(server) };
            eprintln!("failed to start {name}: {error}");
            print_log_tail("the object store", &server.process.output());
        }
        let text = format!("failed to start {name} in {START_ATTEMPTS} attempts");
        Err(std::io::Error::other(text))
    }

    fn wait_until_ready(
        &mut self,
        prepare: impl Fn(u16) -> std::io::Result<()>,
    ) -> std::io::Result<()> {
        let until = Instant::now() + START_TIMEOUT;
        loop {
            let connected = connect(self.port).map(drop);
            let result = connected.and_then(|()| prepare(self.port));
            if let Some(status) = self.process.status() {
                return Err(std::io::Error::other(format!("server exited with {status}")));
            }
            if result.is_ok() || Instant::now() > until {
                return result;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

/// Starts moto and creates an S3 bucket. Returns `None` if moto is not installed.
pub fn moto(bucket: &str) -> Option<std::io::Result<Server>> {
    // moto's conditional put is not atomic, so two concurrent creates can both succeed. Serialize
    // puts to match S3.
    const SCRIPT: &str = r#"
import threading
from moto.s3.responses import S3Response
from moto.server import main
one, put = threading.Lock(), S3Response.put_object
def put_object(self):
    with one:
        return put(self)
S3Response.put_object = put_object
main()
"#;
    let python = dependency::MOTO.require()?;
    let arguments = |port: u16, _: &Path| {
        let port = port.to_string();
        ["-c", SCRIPT, "-H", "127.0.0.1", "-p", &port].map(str::to_owned).to_vec()
    };
    Some(Server::start(python, arguments, |port| create_s3_bucket(port, bucket)))
}

/// Starts SeaweedFS, a real S3 server, and creates a bucket. It accepts any credentials. Returns
/// `None` if SeaweedFS is not installed.
pub fn seaweedfs(bucket: &str) -> Option<std::io::Result<Server>> {
    let program = dependency::SEAWEEDFS.require()?;
    let arguments = |port: u16, dir: &Path| {
        let ports = ["master", "volume", "filer"].into_iter().flat_map(|service| {
            ["port", "port.grpc"].map(|flag| format!("-{service}.{flag}={}", free_port()))
        });
        let fixed = [
            "server",
            "-s3",
            "-s3.iam=false",
            "-ip=127.0.0.1",
            "-s3.port.iceberg=0",
            "-master.telemetry=false",
            "-master.volumeSizeLimitMB=64",
            "-volume.max=32",
        ];
        let own = [
            format!("-s3.port={port}"),
            format!("-s3.port.grpc={}", free_port()),
            format!("-dir={}", dir.display()),
        ];
        fixed.map(str::to_owned).into_iter().chain(own).chain(ports).collect()
    };
    let prepare = |port| {
        create_s3_bucket(port, bucket)?;
        // A new server accepts one write, and then delays all writes for 15 to 20 s.
        let object = format!("/{bucket}/ready");
        request(port, "PUT", &object, b"first")?;
        request(port, "PUT", &object, b"second")?;
        request(port, "DELETE", &object, &[])
    };
    Some(Server::start(program, arguments, prepare))
}

/// Starts Azurite and creates a container. Returns `None` if Azurite or Node.js is not installed.
pub fn azurite(container: &str) -> Option<std::io::Result<Server>> {
    let node = dependency::AZURITE.require()?;
    let script = dependency::tools_dir().join("node/node_modules/.bin/azurite-blob");
    let arguments = |port: u16, dir: &Path| {
        let location = dir.display().to_string();
        let port = port.to_string();
        let fixed = ["--silent", "--skipApiVersionCheck", "--blobHost", "127.0.0.1"];
        let mut all = vec![script.display().to_string()];
        all.extend(fixed.map(str::to_owned));
        all.extend(["--blobPort".to_owned(), port, "-l".to_owned(), location]);
        all
    };
    Some(Server::start(node, arguments, |port| make_container(node, port, container)))
}

/// Creates a container. The request needs an HMAC-SHA256 signature, so it is sent with Node.js,
/// which Azurite requires anyway.
fn make_container(node: &Program, port: u16, container: &str) -> std::io::Result<()> {
    const SCRIPT: &str = r#"
const [account, key, port, container] = process.argv.slice(1);
const date = new Date().toUTCString(), version = '2021-08-06';
const text = ['PUT','','','','','','','','','','','',
  `x-ms-date:${date}`, `x-ms-version:${version}`,
  `/${account}/${account}/${container}`, 'restype:container'].join('\n');
const hash = require('crypto').createHmac('sha256', Buffer.from(key, 'base64'));
const signature = hash.update(text, 'utf8').digest('base64');
require('http').request({ host: '127.0.0.1', port, method: 'PUT',
  path: `/${account}/${container}?restype=container`,
  headers: { 'x-ms-date': date, 'x-ms-version': version, 'content-length': 0,
    authorization: `SharedKey ${account}:${signature}` } },
  (response) => process.exit(response.statusCode === 201 ? 0 : 1)).end();
"#;
    let status = node
        .command()
        .args(["-e", SCRIPT, AZURITE_ACCOUNT, AZURITE_KEY, &port.to_string(), container])
        .status()?;
    if status.success() {
        return Ok(());
    }
    Err(std::io::Error::other(format!("failed to create container {container:?}: {status}")))
}

/// Creates an S3 bucket unless it exists.
fn create_s3_bucket(port: u16, bucket: &str) -> std::io::Result<()> {
    let path = format!("/{bucket}");
    request(port, "PUT", &path, &[])
        .or_else(|error| request(port, "HEAD", &path, &[]).or(Err(error)))
}

fn connect(port: u16) -> std::io::Result<TcpStream> {
    TcpStream::connect_timeout(&([127, 0, 0, 1], port).into(), CONNECT_TIMEOUT)
}

/// Sends one HTTP/1.1 request to 127.0.0.1. Fails unless the status is 200, or 204 for `DELETE`.
fn request(port: u16, method: &str, path: &str, body: &[u8]) -> std::io::Result<()> {
    let mut stream = connect(port)?;
    stream.set_read_timeout(Some(START_TIMEOUT))?;
    let length = body.len();
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nhost: 127.0.0.1:{port}\r\nconnection: close\r\n\
         content-length: {length}\r\n\r\n"
    )?;
    stream.write_all(body)?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let expected = if method == "DELETE" { "204" } else { "200" };
    if response.split(' ').nth(1) == Some(expected) {
        return Ok(());
    }
    let first = response.lines().next().unwrap_or_default();
    Err(std::io::Error::other(format!("unexpected response to {method} {path}: {first:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_that_exits_after_opening_its_port_is_replaced() {
        // The first process exits when it receives a request. Later processes respond.
        const SCRIPT: &str = r#"
import http.server, os, socketserver, sys
port, marker = sys.argv[1:]
class Handler(http.server.BaseHTTPRequestHandler):
    def do_PUT(self):
        if not os.path.exists(marker):
            os.mkdir(marker)
            os._exit(1)
        self.send_response(200)
        self.end_headers()
socketserver.TCPServer(("127.0.0.1", int(port)), Handler).serve_forever()
"#;
        let Some(python) = dependency::PYTHON.require() else { return };
        let dir = TempDir::new().unwrap();
        let marker = dir.path().join("exited");
        let arguments = |port: u16, _: &Path| {
            ["-c", SCRIPT, &port.to_string(), marker.to_str().unwrap()].map(str::to_owned).to_vec()
        };
        let server = Server::start(python, arguments, |port| create_s3_bucket(port, "a")).unwrap();
        assert!(marker.exists());
        create_s3_bucket(server.port(), "b").unwrap();
    }
}
