//! Generates requests in advance, one period of samples at a time.
//!
//! A benchmark can act between two periods, and the generator uses no CPU time while a period is
//! sent.

use std::io;

use super::feed::{Feed, Request};

/// The unsent requests of several feeds.
pub struct Backlog {
    /// Each feed, and its first request after the latest period.
    feeds: Vec<(Box<dyn Feed>, Option<OwnedRequest>)>,
    connections: usize,
}

impl Backlog {
    /// Assigns `feeds` to `connections` round-robin. The requests of each feed must be in time
    /// order, and feeds that share a connection must use the same protocol.
    pub fn new(feeds: Vec<Box<dyn Feed>>, connections: usize) -> Self {
        Self { feeds: feeds.into_iter().map(|feed| (feed, None)).collect(), connections }
    }

    /// Removes the requests whose samples are all older than `end_ms`. Returns one feed per
    /// connection, with its requests in time order.
    ///
    /// # Errors
    /// Fails if a request cannot be generated.
    pub fn take_before(&mut self, end_ms: i64) -> io::Result<Vec<Box<dyn Feed>>> {
        let mut periods: Vec<Period> = (0..self.connections).map(|_| Period::default()).collect();
        for (index, (feed, next)) in self.feeds.iter_mut().enumerate() {
            let period = &mut periods[index % self.connections];
            period.headers = feed.headers();
            loop {
                if next.is_none() {
                    *next = feed.next()?.as_ref().map(OwnedRequest::new);
                }
                let Some(request) = next.take_if(|next| next.newest_ms < end_ms) else { break };
                period.requests.push(request);
            }
        }
        let into_feed = |mut period: Period| {
            // The sort is stable, so that stale markers stay ahead of the series that follow them.
            period.requests.sort_by_key(|request| request.newest_ms);
            Box::new(period) as Box<dyn Feed>
        };
        Ok(periods.into_iter().map(into_feed).collect())
    }
}

struct OwnedRequest {
    body: Vec<u8>,
    samples: u64,
    newest_ms: i64,
    scrape: u64,
}

impl OwnedRequest {
    fn new(&Request { body, samples, newest_ms, scrape }: &Request<'_>) -> Self {
        Self { body: body.to_vec(), samples, newest_ms, scrape }
    }
}

/// The requests of one connection in one period.
#[derive(Default)]
struct Period {
    headers: &'static str,
    requests: Vec<OwnedRequest>,
    position: usize,
}

impl Feed for Period {
    fn next(&mut self) -> io::Result<Option<Request<'_>>> {
        self.position += 1;
        Ok(self.requests.get(self.position - 1).map(|request| {
            let OwnedRequest { ref body, samples, newest_ms, scrape } = *request;
            Request { body, samples, newest_ms, scrape }
        }))
    }

    fn headers(&self) -> &'static str {
        self.headers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn feed(times: &[i64]) -> Box<dyn Feed> {
        let request =
            |ms: &i64| OwnedRequest { body: Vec::new(), samples: 1, newest_ms: *ms, scrape: 0 };
        Box::new(Period { requests: times.iter().map(request).collect(), ..Period::default() })
    }

    #[test]
    fn periods_have_each_request_once_in_time_order() {
        let mut backlog = Backlog::new(vec![feed(&[0, 6, 12]), feed(&[10]), feed(&[2, 8, 14])], 2);
        let mut take = |end_ms| -> Vec<Vec<i64>> {
            let times = |mut feed: Box<dyn Feed>| {
                std::iter::from_fn(|| Some(feed.next().unwrap()?.newest_ms)).collect()
            };
            backlog.take_before(end_ms).unwrap().into_iter().map(times).collect()
        };
        assert_eq!(take(10), [vec![0, 2, 6, 8], vec![]]);
        assert_eq!(take(20), [vec![12, 14], vec![10]]);
        assert_eq!(take(30), [[0; 0]; 2]);
    }
}
