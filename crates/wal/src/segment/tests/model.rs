//! What the log of one partition may hold, by what was asked of it and what it
//! answered.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{EntryKind, LogError, PartitionLog, Position, Replica, Vote};

/// One change. Only entries with positions are asked for several at a time.
#[derive(Clone, Debug)]
pub(super) enum Step {
    Next(Bytes),
    Append(Position, Bytes),
    Truncate(u64),
    Purge(u64),
    Skip(Position),
    Vote(Vote),
}

/// A log's whole content.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Content {
    pub(super) purged: Position,
    pub(super) last: Position,
    pub(super) vote: Option<Vote>,
    /// Term and payload by index.
    entries: BTreeMap<u64, (u64, Bytes)>,
}

impl Content {
    /// Does a step; `false`, and nothing is changed, if the log must refuse it.
    pub(super) fn take(&mut self, step: &Step) -> bool {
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

    /// Everything that there is, read a few at a time.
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

/// Asks for steps, in line when first polled; on `Ok` all are durable.
pub(super) async fn ask(log: &Replica, steps: &[Step]) -> Result<(), LogError> {
    match steps {
        [Step::Next(payload)] => log.append(EntryKind::Batch, payload.clone()).await.map(|_| ()),
        [Step::Truncate(after)] => log.truncate(*after).await,
        [Step::Purge(index)] => log.purge(*index).await,
        [Step::Skip(to)] => log.skip_to(*to).await,
        [Step::Vote(vote)] => log.save_vote(*vote).await,
        steps => {
            let entries = steps.iter().filter_map(|step| match step {
                Step::Append(at, payload) => Some((*at, EntryKind::Batch, payload.clone())),
                _ => None,
            });
            log.append_at(entries.collect()).await?.await
        }
    }
}

/// What there may be.
pub(super) struct Model {
    possible: Vec<Possible>,
}

#[derive(Clone)]
struct Possible {
    content: Content,
    /// Whether something asked for is not in it, so that nothing later can be.
    cut: bool,
}

impl Default for Model {
    fn default() -> Self {
        Self::found(Content::default())
    }
}

impl Model {
    fn found(content: Content) -> Self {
        Self { possible: vec![Possible { content, cut: false }] }
    }

    /// What there is if everything asked for was done.
    pub(super) fn newest(&self) -> &Content {
        &self.possible.last().expect("something is always possible").content
    }

    /// Takes the answer to steps.
    pub(super) fn answered(
        &mut self,
        steps: &[Step],
        answer: &Result<(), LogError>,
    ) -> Result<(), String> {
        if answer.is_ok() {
            self.possible.retain_mut(|Possible { content, cut }| {
                !*cut && steps.iter().all(|step| content.take(step))
            });
        } else {
            let possible = std::mem::take(&mut self.possible).into_iter();
            self.possible = possible.flat_map(|before| before.refused(steps, answer)).collect();
        }
        if self.possible.is_empty() {
            return Err(format!("{answer:?} is no answer to {steps:?}"));
        }
        Ok(())
    }

    /// Holds what the log says of itself against what is possible.
    pub(super) fn narrow(&mut self, log: &Replica) -> Result<(), String> {
        let (purged, last, vote) = (log.purged(), log.end(), log.vote());
        self.possible.retain(|Possible { content, .. }| {
            (content.purged, content.last, content.vote) == (purged, last, vote)
        });
        if self.possible.is_empty() {
            return Err(format!("it stands at {purged:?}, {last:?}, {vote:?}"));
        }
        Ok(())
    }

    /// Takes what there is after a start.
    pub(super) fn check(&mut self, found: Content) -> Result<(), String> {
        if !self.possible.iter().any(|possible| possible.content == found) {
            let possible: Vec<_> = self.possible.iter().map(|p| p.content.summary()).collect();
            return Err(format!("found {}, possible are {possible:#?}", found.summary()));
        }
        *self = Self::found(found);
        Ok(())
    }
}

impl Possible {
    /// What there may be after steps that were not acknowledged.
    fn refused(self, steps: &[Step], answer: &Result<(), LogError>) -> Vec<Self> {
        let mut done = vec![self];
        for step in steps {
            let mut next = done[done.len() - 1].clone();
            if !next.content.take(step) {
                break;
            }
            done.push(next);
        }
        let whole = done.len() > steps.len();
        match answer {
            // Of several, those before the one for which there was no room are
            // there.
            Err(LogError::Full { .. }) => done.truncate(steps.len()),
            Err(LogError::Misplaced { .. } | LogError::Purged { .. }) => {
                // Held against all that was asked for, not what is left of it.
                done.truncate(usize::from(done[0].cut || !whole));
            }
            // Any of them may be there, if all before are.
            _ => {
                done.truncate(if done[0].cut { 1 } else { done.len() });
                let unfinished = done.len() - usize::from(whole);
                done.iter_mut().take(unfinished).for_each(|possible| possible.cut = true);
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
