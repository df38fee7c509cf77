//! One member, to which the test speaks for the two others: orders of events that random
//! lives meet too seldom.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::sleep;
use varve_disk::Crash;
use varve_wal::{EntryKind, PartitionLog};
use varve_wire::v1::raft_message::Content;
use varve_wire::v1::{
    EntriesRequest, EntriesResponse, RaftEntry, RaftMessage, Takeover, VoteResponse,
};

use super::world::{World, simulate};
use crate::Group;

const OTHER: u64 = 11;
const OWN: u64 = 12;
const MOMENT: Duration = Duration::from_millis(50);

async fn say(member: &Group, term: u64, content: Content) {
    member.receive(RaftMessage { to: OWN, from: OTHER, term, content: Some(content) });
    sleep(MOMENT).await;
}

/// A follower has the entries up to `index`, and has heard of a round.
fn has(index: u64, round: u64) -> Content {
    Content::EntriesResponse(EntriesResponse { refused: false, index, round })
}

/// The leader of term 2, with one entry of term 1 before its own.
async fn leader(world: &mut World) -> Group {
    for other in world.members().into_iter().filter(|id| *id != OWN) {
        world.net.cut.lock().insert((other, OWN));
        world.kill(other, Crash::Power).await;
    }
    let member = world.group(OWN).expect("it runs");
    let entry = RaftEntry { term: 1, kind: EntryKind::Batch as u32, payload: Bytes::new() };
    let request = EntriesRequest { entries: vec![entry], ..EntriesRequest::default() };
    say(&member, 1, Content::EntriesRequest(request)).await;
    say(&member, 1, Content::Takeover(Takeover {})).await;
    say(&member, 2, Content::VoteResponse(VoteResponse { granted: true, pre: false })).await;
    assert!(member.leads());
    member
}

/// Raft, section 5.4.2.
#[test]
fn an_entry_of_an_earlier_term_is_committed_only_with_a_later_one() {
    simulate(1, 3, |mut world| async move {
        let leader = leader(&mut world).await;
        say(&leader, 2, has(1, 0)).await;
        assert_eq!(leader.status().committed, 0);
        say(&leader, 2, has(2, 0)).await;
        assert_eq!(leader.status().committed, 2);
    });
}

#[test]
fn a_read_waits_for_a_majority_that_was_asked_after_it_began() {
    simulate(1, 3, |mut world| async move {
        let leader = leader(&mut world).await;
        say(&leader, 2, has(2, 0)).await;
        let reader = leader.clone();
        let read = tokio::spawn(async move { reader.read_barrier().await });
        sleep(MOMENT).await;
        say(&leader, 2, has(2, 0)).await;
        assert!(!read.is_finished(), "an answer from before tells nothing");
        say(&leader, 2, has(2, 1)).await;
        assert_eq!(read.await.expect("no panic").ok(), Some(2));
    });
}
