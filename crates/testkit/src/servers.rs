//! Runs object storage emulators as child processes: SeaweedFS and moto (S3), and Azurite (Azure).
//!
//! Each server listens on a free local port and is killed when dropped. `tests/install-deps.sh`
//! installs them. If one is missing, its tests are reported as skipped, or fail if `CI` is set.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::dependency::{require, require_python};
use crate::free_port;

/// Timeout for a server to start accepting connections.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The name of Azurite's well-known development account. See
/// <https://learn.microsoft.com/azure/storage/common/storage-use-azurite>.
pub const AZURITE_ACCOUNT: &str = "devstoreaccount1";
/// The well-known key of [`AZURITE_ACCOUNT`].
pub const AZURITE_KEY: &str =
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";

/// A server in a child process, killed when dropped.
pub struct Server {
    child: Child,
    port: u16,
    _dir: TempDir,
}

impl Server {
    /// Returns the port that the server listens on at 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the server's URL, `http://127.0.0.1:<port>`.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Starts `program` and waits until it accepts connections. `arguments` builds its command line
    /// from a free port and an empty directory.
    fn start(
        program: &Path,
        arguments: impl Fn(u16, &Path) -> Vec<String>,
    ) -> std::io::Result<Self> {
        // Another process may take the free port first. The server then exits, and the next attempt
        // uses another port.
        let mut last = std::io::Error::other("server was not started");
        for _ in 0..5 {
            let dir = TempDir::new()?;
            let port = free_port();
            let child = Command::new(program)
                .args(arguments(port, dir.path()))
                .current_dir(dir.path())
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()?;
            let mut server = Self { child, port, _dir: dir };
            match server.wait() {
                Ok(()) => return Ok(server),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn wait(&mut self) -> std::io::Result<()> {
        let address = SocketAddr::from(([127, 0, 0, 1], self.port));
        let until = Instant::now() + START_TIMEOUT;
        while Instant::now() < until {
            if let Some(status) = self.child.try_wait()? {
                return Err(std::io::Error::other(format!("server exited with {status}")));
            }
            if TcpStream::connect_timeout(&address, Duration::from_millis(200)).is_ok() {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Err(std::io::Error::other("timed out waiting for the server to accept connections"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Kill only this child: other tests run servers with the same name.
        let _ = self.child.kill();
        let _ = self.child.wait();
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
    let python = require_python("moto.server")?;
    Some((|| {
        let arguments = |port: u16, _: &Path| {
            let port = port.to_string();
            ["-c", SCRIPT, "-H", "127.0.0.1", "-p", &port].map(str::to_owned).to_vec()
        };
        let server = Server::start(&python, arguments)?;
        let response = request(server.port, "PUT", &format!("/{bucket}"), &[])?;
        expect_ok(&response)?;
        Ok(server)
    })())
}

/// Starts SeaweedFS, a real S3 server, and creates a bucket. It accepts any credentials. Returns
/// `None` if SeaweedFS is not installed.
pub fn seaweedfs(bucket: &str) -> Option<std::io::Result<Server>> {
    let program = require("weed")?;
    Some((|| {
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
        let server = Server::start(&program, arguments)?;
        let put = |path: &str, body| expect_ok(&request(server.port, "PUT", path, body)?);
        put(&format!("/{bucket}"), &[])?;
        // Writes fail until the volume server has registered with the master.
        let (object, until) = (format!("/{bucket}/ready"), Instant::now() + START_TIMEOUT);
        while let Err(error) = put(&object, b"ready") {
            if Instant::now() > until {
                return Err(error);
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        request(server.port, "DELETE", &object, &[])?;
        Ok(server)
    })())
}

/// Starts Azurite and creates a container. Returns `None` if Azurite or Node.js is not installed.
pub fn azurite(container: &str) -> Option<std::io::Result<Server>> {
    let program = require("azurite-blob")?;
    let node = require("node")?;
    Some((|| {
        let arguments = |port: u16, dir: &Path| {
            let location = dir.display().to_string();
            let port = port.to_string();
            let fixed = ["--silent", "--skipApiVersionCheck", "--blobHost", "127.0.0.1"];
            let mut all: Vec<String> = fixed.map(str::to_owned).to_vec();
            all.extend(["--blobPort".to_owned(), port, "-l".to_owned(), location]);
            all
        };
        let server = Server::start(&program, arguments)?;
        make_container(&node, server.port, container)?;
        Ok(server)
    })())
}

/// Creates a container. The request needs an HMAC-SHA256 signature, so it is sent with Node.js,
/// which Azurite requires anyway.
fn make_container(node: &Path, port: u16, container: &str) -> std::io::Result<()> {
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
    let status = Command::new(node)
        .args(["-e", SCRIPT, AZURITE_ACCOUNT, AZURITE_KEY, &port.to_string(), container])
        .status()?;
    if status.success() {
        return Ok(());
    }
    Err(std::io::Error::other(format!("failed to create container {container:?}: {status}")))
}

/// Sends one HTTP/1.1 request to 127.0.0.1 and returns the entire response.
fn request(port: u16, method: &str, path: &str, body: &[u8]) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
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
    Ok(response)
}

fn expect_ok(response: &str) -> std::io::Result<()> {
    if response.split(' ').nth(1) == Some("200") {
        return Ok(());
    }
    let first = response.lines().next().unwrap_or_default();
    Err(std::io::Error::other(format!("unexpected response {first:?}")))
}
