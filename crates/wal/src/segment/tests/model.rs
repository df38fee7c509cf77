//! Reference model that tracks the possible states of one partition's log, given the requests and
//! their results.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{EntryKind, LogError, PartitionLog, Position, Replica, Vote};

/// One change to the log. Only `Append` steps are submitted several at a time.
#[derive(Clone, Debug)]
pub(super) enum Step {
    Next(Bytes),
    Append(Position, Bytes),
    Truncate(u64),
    Purge(u64),
    Skip(Position),
    Vote(Vote),
}

/// The complete state of a log.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Content {
    pub(super) purged: Position,
    pub(super) last: Position,
    pub(super) vote: Option<Vote>,
    /// Term and payload by index.
    entries: BTreeMap<u64, (u64, Bytes)>,
}

impl Content {
    /// Applies a step. Returns `false` and changes nothing if the log must refuse it.
    pub(super) fn apply(&mut self, step: &Step) -> bool {
        match step {
            Step::Next(payload) => {
                let (term, index) = (self.last.term.max(1), self.last.index + 1);
                self.push(Position { term, index }, payload);
            }
            Step::Append(at, payload) => {
                if at.index != self.last.index + 1 || at.term < self.last.term {
                    return false;
                }
                self.push(*at, payload);
            }
            Step::Truncate(after) if *after < self.purged.index => return false,
            Step::Truncate(after) => {
                self.last = self.position(*after);
                self.entries.split_off(&(after + 1));
            }
            Step::Purge(index) => {
                self.purged = self.position((*index).max(self.purged.index));
                self.entries = self.entries.split_off(&(self.purged.index + 1));
            }
            Step::Skip(to) if to.index <= self.last.index => return false,
            Step::Skip(to) => {
                (self.purged, self.last) = (*to, *to);
                self.entries.clear();
            }
            Step::Vote(vote) => self.vote = Some(*vote),
        }
        true
    }

    fn push(&mut self, at: Position, payload: &Bytes) {
        self.entries.insert(at.index, (at.term, payload.clone()));
        self.last = at;
    }

    fn position(&self, index: u64) -> Position {
        match self.entries.get(&index) {
            Some((term, _)) => Position { term: *term, index },
            None if index >= self.last.index => self.last,
            None => self.purged,
        }
    }

    /// Reads the complete state of `log`, a few entries at a time.
    pub(super) async fn of(log: &Replica) -> Result<Self, LogError> {
        let (purged, last, vote) = (log.purged(), log.end(), log.vote());
        let mut entries = BTreeMap::new();
        let mut next = purged.index + 1;
        loop {
            let run = log.read(next..u64::MAX, 10_000).await?;
            let Some(end) = run.last() else { break };
            next = end.index + 1;
            entries.extend(run.into_iter().map(|e| (e.index, (e.term, e.payload))));
        }
        Ok(Self { purged, last, vote, entries })
    }
}

/// Submits steps to the log. They are queued on the first poll and are all durable on `Ok`.
pub(super) async fn submit(log: &Replica, steps: &[Step]) -> Result<(), LogError> {
    match steps {
        [Step::Next(payload)] => log.append(EntryKind::Batches, payload.clone()).await.map(|_| ()),
        [Step::Truncate(after)] => log.truncate(*after).await,
        [Step::Purge(index)] => log.purge(*index).await,
        [Step::Skip(to)] => log.skip_to(*to).await,
        [Step::Vote(vote)] => log.save_vote(*vote).await,
        steps => {
            let entries = steps.iter().filter_map(|step| match step {
                Step::Append(at, payload) => Some((*at, EntryKind::Batches, payload.clone())),
                _ => None,
            });
            log.append_at(entries.collect()).await?.await
        }
    }
}

/// The set of states that the log may be in.
pub(super) struct Model {
    possible: Vec<CandidateState>,
}

#[derive(Clone)]
struct CandidateState {
    content: Content,
    /// Whether this state lacks a submitted step. If so, no later step can have been applied.
    has_gap: bool,
}

impl Default for Model {
    fn default() -> Self {
        Self::from_content(Content::default())
    }
}

impl Model {
    fn from_content(content: Content) -> Self {
        Self { possible: vec![CandidateState { content, has_gap: false }] }
    }

    /// Returns the state that results if every submitted step was applied.
    pub(super) fn newest(&self) -> &Content {
        &self.possible.last().expect("the model always has at least one state").content
    }

    /// Updates the possible states with the result of `steps`.
    pub(super) fn record_result(
        &mut self,
        steps: &[Step],
        result: &Result<(), LogError>,
    ) -> Result<(), String> {
        if result.is_ok() {
            self.possible.retain_mut(|CandidateState { content, has_gap }| {
                !*has_gap && steps.iter().all(|step| content.apply(step))
            });
        } else {
            let possible = std::mem::take(&mut self.possible).into_iter();
            self.possible = possible.flat_map(|before| before.refused(steps, result)).collect();
        }
        if self.possible.is_empty() {
            return Err(format!("unexpected result {result:?} for {steps:?}"));
        }
        Ok(())
    }

    /// Keeps only the states that match the bounds and vote reported by the log.
    pub(super) fn narrow(&mut self, log: &Replica) -> Result<(), String> {
        let (purged, last, vote) = (log.purged(), log.end(), log.vote());
        self.possible.retain(|CandidateState { content, .. }| {
            (content.purged, content.last, content.vote) == (purged, last, vote)
        });
        if self.possible.is_empty() {
            return Err(format!("unexpected log state: {purged:?}, {last:?}, {vote:?}"));
        }
        Ok(())
    }

    /// Checks that the model allows the recovered state, then resets the model to that state.
    pub(super) fn check(&mut self, recovered: Content) -> Result<(), String> {
        if !self.possible.iter().any(|possible| possible.content == recovered) {
            let possible: Vec<_> = self.possible.iter().map(|p| p.content.summary()).collect();
            return Err(format!(
                "recovered {}, expected one of {possible:#?}",
                recovered.summary()
            ));
        }
        *self = Self::from_content(recovered);
        Ok(())
    }
}

impl CandidateState {
    /// Returns the possible states after steps that were not acknowledged.
    fn refused(self, steps: &[Step], result: &Result<(), LogError>) -> Vec<Self> {
        let mut done = vec![self];
        for step in steps {
            let mut next = done[done.len() - 1].clone();
            if !next.content.apply(step) {
                break;
            }
            done.push(next);
        }
        let all_applied = done.len() > steps.len();
        match result {
            // The steps before the one that ran out of space may have been applied.
            Err(LogError::Full { .. }) => done.truncate(steps.len()),
            Err(LogError::Misplaced { .. } | LogError::Purged { .. }) => {
                // The log validated the steps against all earlier requests, including any that were
                // lost.
                done.truncate(usize::from(done[0].has_gap || !all_applied));
            }
            // Any prefix of the steps may have been applied.
            _ => {
                done.truncate(if done[0].has_gap { 1 } else { done.len() });
                let unfinished = done.len() - usize::from(all_applied);
                done.iter_mut().take(unfinished).for_each(|possible| possible.has_gap = true);
            }
        }
        done
    }
}

impl Content {
    fn summary(&self) -> String {
        let Self { purged, last, vote, entries } = self;
        let entries: Vec<_> = entries
            .iter()
            .map(|(index, (term, payload))| (*term, *index, crc32c::crc32c(payload)))
            .collect();
        format!("{purged:?} to {last:?} with {vote:?}: {entries:?}")
    }
}
