//! A member of a group: what it is, and what moves it.
//!
//! One task handles messages, new entries and the passing of time, one after the
//! other. What a message promises is on the disk before it is sent.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};
use varve_wal::{LogError, Replica, Vote};
use varve_wire::v1::raft_message::Content;
use varve_wire::v1::{EntriesResponse, RaftMessage};
use xxhash_rust::xxh3::xxh3_64;

use crate::leader::Leader;
use crate::{GroupConfig, Network, Status};

/// Events that are handled before entries are sent on.
const BATCH: usize = 256;

/// What a member is told.
pub(crate) enum Event {
    Message(RaftMessage),
    /// Somebody wants to read all that is acknowledged.
    Barrier(oneshot::Sender<u64>),
    /// Another member is to lead.
    Abdicate,
    Close,
}

/// A member.
pub(crate) struct Raft {
    pub(crate) base: Base,
    /// The newest term that it has heard of.
    pub(crate) term: u64,
    /// The replica that has its vote in this term; 0 = none has.
    voted: u64,
    pub(crate) role: Role,
    /// When it last heard a leader, gave its vote or asked for votes.
    pub(crate) heard: Instant,
    /// How often it has asked for votes since it heard a leader.
    pub(crate) attempts: u64,
    /// Entries up to here are on a majority of disks, for good.
    pub(crate) committed: u64,
    status: watch::Sender<Status>,
}

/// What a member stands on.
pub(crate) struct Base {
    pub(crate) config: GroupConfig,
    pub(crate) log: Replica,
    network: Arc<dyn Network>,
}

pub(crate) enum Role {
    Follower {
        /// The replica that it follows; 0 = none yet.
        leader: u64,
    },
    Candidate {
        /// Whether it only asks if it would be elected.
        pre: bool,
        votes: BTreeSet<u64>,
    },
    Leader(Leader),
}

impl Base {
    /// Sends something to another member.
    pub(crate) fn send(&self, to: u64, term: u64, content: Content) {
        let content = Some(content);
        self.network.send(RaftMessage { to, from: self.config.own, term, content });
    }

    /// The other members.
    pub(crate) fn others(&self) -> impl Iterator<Item = u64> {
        self.config.members.iter().copied().filter(|member| *member != self.config.own)
    }
}

impl Raft {
    pub(crate) fn new(
        config: GroupConfig,
        log: Replica,
        network: Arc<dyn Network>,
    ) -> (Self, watch::Receiver<Status>) {
        let vote = log.vote().unwrap_or(Vote { term: 0, node: 0, committed: false });
        // The first member of a new group need not wait for a leader.
        let is_new = vote.term == 0 && log.end().index == 0;
        let founds = is_new && config.members.first() == Some(&config.own);
        let now = Instant::now();
        let heard = if founds { now - 2 * config.timing.election } else { now };
        let committed = log.purged().index;
        let term = vote.term.max(log.end().term);
        let voted = if vote.term == term { vote.node } else { 0 };
        let known = Status { term, committed, ..Status::default() };
        let (status, receiver) = watch::channel(known);
        let role = Role::Follower { leader: 0 };
        let base = Base { config, log, network };
        (Self { base, term, voted, role, heard, attempts: 0, committed, status }, receiver)
    }

    /// Takes part until nobody needs the member any more, or its log fails.
    pub(crate) async fn run(mut self, mut inbox: mpsc::Receiver<Event>) -> Result<(), LogError> {
        let mut durable = self.base.log.durable();
        let mut events = Vec::new();
        loop {
            let leads = matches!(self.role, Role::Leader(_));
            tokio::select! {
                biased;
                count = inbox.recv_many(&mut events, BATCH) => if count == 0 {
                    return Ok(());
                },
                _ = durable.changed(), if leads => {}
                () = sleep_until(self.deadline()) => self.time_out().await?,
            }
            for event in events.drain(..) {
                match event {
                    Event::Message(message) => self.take(message).await?,
                    Event::Barrier(reader) => self.ask_to_read(reader),
                    Event::Abdicate => self.look_for_successor(),
                    Event::Close => {
                        self.base.log.set_leader_term(0);
                        return Ok(());
                    }
                }
            }
            self.lead().await?;
            self.publish();
        }
    }

    /// When it has something to do if it hears nothing.
    fn deadline(&self) -> Instant {
        let election = self.base.config.timing.election;
        match &self.role {
            Role::Leader(leader) => leader.next_heartbeat,
            // Each waits for another time, so that they seldom ask for votes at once.
            _ => {
                let own = [self.base.config.own, self.term, self.attempts].map(u64::to_le_bytes);
                let share = (xxh3_64(own.as_flattened()) >> 40) as f64 / (1 << 24) as f64;
                self.heard + election + election.mul_f64(share)
            }
        }
    }

    async fn time_out(&mut self) -> Result<(), LogError> {
        match self.role {
            Role::Leader(_) => {
                self.beat();
                Ok(())
            }
            _ => self.campaign(true, false).await,
        }
    }

    async fn take(&mut self, message: RaftMessage) -> Result<(), LogError> {
        let RaftMessage { from, term, content, .. } = message;
        let Some(content) = content.filter(|_| self.base.others().any(|other| other == from))
        else {
            return Ok(());
        };
        match content {
            Content::VoteRequest(request) => return self.vote(from, term, request).await,
            Content::VoteResponse(response) if response.granted => {
                return self.count(from, term, response.pre).await;
            }
            _ => {}
        }
        if term > self.term && !self.enter(term, 0).await? {
            return Ok(());
        }
        let is_current = term == self.term;
        match content {
            Content::EntriesRequest(request) if is_current => self.follow(from, request).await?,
            // Whoever has led before learns that there is a newer term.
            Content::EntriesRequest(request) => {
                let response = EntriesResponse { refused: true, index: 0, round: request.round };
                self.base.send(from, self.term, Content::EntriesResponse(response));
            }
            Content::EntriesResponse(response) if is_current => self.hear(from, &response),
            Content::Takeover(_) if is_current => self.campaign(false, true).await?,
            _ => {}
        }
        Ok(())
    }

    /// Goes on to a term, or gives a vote in it. Says whether that is on the disk; if
    /// it has no room nothing has changed.
    pub(crate) async fn enter(&mut self, term: u64, voted: u64) -> Result<bool, LogError> {
        if (term, voted) == (self.term, self.voted) {
            return Ok(true);
        }
        let vote = Vote { term, node: voted, committed: false };
        if !written(self.base.log.save_vote(vote).await)? {
            return Ok(false);
        }
        if term > self.term {
            self.step_down(0);
        }
        (self.term, self.voted) = (term, voted);
        Ok(true)
    }

    /// Whether a candidate of this term may have its vote.
    pub(crate) fn may_vote_for(&self, candidate: u64) -> bool {
        [0, candidate].contains(&self.voted)
    }

    /// Follows a leader from here on, or waits for one.
    pub(crate) fn step_down(&mut self, leader: u64) {
        self.base.log.set_leader_term(0);
        self.role = Role::Follower { leader };
    }

    fn publish(&self) {
        let (leader, lost) = match &self.role {
            Role::Follower { leader } => (*leader, Vec::new()),
            Role::Candidate { .. } => (0, Vec::new()),
            Role::Leader(leader) if leader.begun == 0 => (0, Vec::new()),
            Role::Leader(leader) => (self.base.config.own, leader.lost()),
        };
        let now = Status { term: self.term, leader, committed: self.committed, lost };
        self.status.send_if_modified(|status| {
            let is_news = *status != now;
            *status = now;
            is_news
        });
    }
}

/// Whether something was written. A disk without room is no end: others go on, and it
/// is tried again.
pub(crate) fn written<T>(result: Result<T, LogError>) -> Result<bool, LogError> {
    match result {
        Ok(_) => Ok(true),
        Err(
            error @ (LogError::Full { .. }
            | LogError::OpenFiles { .. }
            | LogError::NotLeader { .. }
            | LogError::Misplaced { .. }),
        ) => {
            tracing::debug!(%error, "not written");
            Ok(false)
        }
        Err(error) => Err(error),
    }
}
