//! Elections: asking for votes, and giving them.
//!
//! Before a term begins a candidate asks whether it would be elected, so that a
//! member that was cut off does not disturb a leader when it is back. Who hears a
//! leader votes for nobody, unless the leader wants it. Of two that ask at once with equal logs
//! the one with the lower number goes on.

use std::collections::BTreeSet;

use tokio::time::Instant;
use varve_wal::{LogError, Position};
use varve_wire::v1::raft_message::Content;
use varve_wire::v1::{VoteRequest, VoteResponse};

use crate::raft::{Raft, Role};

impl Raft {
    /// Asks for votes; with `pre`, whether it would get them.
    pub(crate) async fn campaign(
        &mut self,
        pre: bool,
        leadership_transfer: bool,
    ) -> Result<(), LogError> {
        self.heard = Instant::now();
        self.attempts += 1;
        let (term, own) = (self.term + 1, self.base.config.own);
        if !pre && !self.enter(term, own).await? {
            return Ok(());
        }
        self.base.log.set_leader_term(0);
        self.role = Role::Candidate { pre, votes: BTreeSet::from([own]) };
        let Position { term: last_term, index: last_index } = self.base.log.end();
        let request = VoteRequest { last_term, last_index, pre, leadership_transfer };
        for other in self.base.others() {
            self.base.send(other, term, Content::VoteRequest(request));
        }
        Ok(())
    }

    /// Counts a vote.
    pub(crate) async fn count(&mut self, from: u64, term: u64, pre: bool) -> Result<(), LogError> {
        let asked = self.term + u64::from(pre);
        match &mut self.role {
            Role::Candidate { pre: asks, votes } if *asks == pre && term == asked => {
                votes.insert(from);
                if votes.len() * 2 <= self.base.config.members.len() {
                    return Ok(());
                }
            }
            _ => return Ok(()),
        }
        if pre { self.campaign(false, false).await } else { self.begin_to_lead().await }
    }

    /// Answers a candidate.
    pub(crate) async fn vote(
        &mut self,
        from: u64,
        term: u64,
        request: VoteRequest,
    ) -> Result<(), LogError> {
        let hears_leader = match self.role {
            Role::Leader(_) => true,
            Role::Follower { leader } => {
                leader != 0 && self.heard.elapsed() < self.base.config.timing.election
            }
            Role::Candidate { .. } => false,
        };
        if hears_leader && !request.leadership_transfer {
            return Ok(());
        }
        let VoteRequest { last_term, last_index, pre, .. } = request;
        let end = Position { term: last_term, index: last_index };
        // Two that ask at once would each vote for itself, and the term have no leader.
        let asks_too = pre && matches!(self.role, Role::Candidate { pre: true, .. });
        let is_alike = term == self.term + 1 && end == self.base.log.end();
        if asks_too && is_alike && self.base.config.own < from {
            return self.campaign(true, false).await;
        }
        let has_all = end >= self.base.log.end();
        let is_free = term > self.term || (term == self.term && self.may_vote_for(from));
        let granted = has_all && is_free;
        if granted && pre {
            self.base.send(from, term, Content::VoteResponse(VoteResponse { granted, pre }));
            return Ok(());
        }
        if granted && self.enter(term, from).await? {
            self.step_down(0);
            self.heard = Instant::now();
            self.base.send(from, term, Content::VoteResponse(VoteResponse { granted, pre }));
            return Ok(());
        }
        if !pre && term > self.term {
            self.enter(term, 0).await?;
        }
        // Whoever is behind learns the term.
        let refused = VoteResponse { granted: false, pre };
        self.base.send(from, self.term, Content::VoteResponse(refused));
        Ok(())
    }
}
