//! An Alertmanager substitute that records when each alert first arrives.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;

use serde_json::Value;

use crate::clock::now_ms;

/// A running receiver. It runs until the process exits.
pub(super) struct Receiver {
    pub(super) address: SocketAddr,
    arrivals: mpsc::Receiver<(String, i64)>,
}

impl Receiver {
    pub(super) fn start() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (address, (sender, arrivals)) = (listener.local_addr()?, mpsc::channel());
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let sender = sender.clone();
                // An error only closes the connection.
                thread::spawn(move || serve(&client, &sender));
            }
        });
        Ok(Self { address, arrivals })
    }

    /// Returns the first arrival of each alert since the previous call, in Unix milliseconds. The
    /// key is the alert's `incident` label, or all labels if the alert has no such label.
    pub(super) fn take_arrivals(&self) -> BTreeMap<String, i64> {
        let mut first = BTreeMap::new();
        for (alert, ms) in self.arrivals.try_iter() {
            first.entry(alert).or_insert(ms);
        }
        first
    }
}

fn serve(mut client: &TcpStream, arrivals: &mpsc::Sender<(String, i64)>) -> io::Result<()> {
    let mut reader = BufReader::new(client);
    while let Some(body) = read_body(&mut reader)? {
        let now = now_ms();
        for alert in serde_json::from_slice::<Vec<Value>>(&body)? {
            let labels = &alert["labels"];
            let key = labels["incident"].as_str().map_or_else(|| labels.to_string(), str::to_owned);
            arrivals.send((key, now)).map_err(io::Error::other)?;
        }
        client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")?;
    }
    Ok(())
}

/// Reads the next request. Returns `None` if the client has closed the connection.
fn read_body(reader: &mut BufReader<&TcpStream>) -> io::Result<Option<Vec<u8>>> {
    let (mut line, mut length) = (String::new(), None);
    while reader.read_line(&mut line)? > 2 {
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().ok();
        }
        line.clear();
    }
    let Some(length) = length else { return Ok(None) };
    let mut body = vec![0; length];
    reader.read_exact(&mut body).map(|()| Some(body))
}
