//! Rejects connections beyond the connection limit with a 503 response.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use varve_tls::Stream;

/// Limits the number of rejections in progress. Further connections are closed without a response.
static REJECT_PERMITS: Semaphore = Semaphore::const_new(16);
/// Maximum time spent on one rejection.
const REJECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends a 503 with `reason` on a best-effort basis and closes the connection.
pub(crate) fn reject(mut stream: Stream, reason: String) {
    let Ok(permit) = REJECT_PERMITS.try_acquire() else { return };
    let length = reason.len() + 1;
    let response = format!(
        "HTTP/1.1 503 Service Unavailable\r\ncontent-type: text/plain; charset=utf-8\r\n\
         retry-after: 5\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{reason}\n"
    );
    varve_runtime::spawn(async move {
        let _permit = permit;
        let send = async {
            stream.write_all(response.as_bytes()).await?;
            stream.shutdown().await?;
            // Read the rest of the request first. Closing a socket with unread bytes would reset
            // the connection and discard the response.
            let mut rest = [0; 4096];
            while stream.read(&mut rest).await? > 0 {}
            std::io::Result::Ok(())
        };
        // Do not wait for a client that does not read.
        let _ = timeout(REJECT_TIMEOUT, send).await;
    });
}
