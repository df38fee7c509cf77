//! Tests for table encoding, validation and deltas, and for the derived topology.

use bytes::Bytes;
use proptest::prelude::*;
use varve_model::format;

use crate::delta::Deltas;
use crate::table::{FIRST_REPLICA, NodeInfo};
use crate::{Address, ReplicaState, Table, TableError, Topology};

fn info(name: &str, roles: &[&str]) -> NodeInfo {
    let address = Address::Remote(format!("{name}:1"));
    let roles = roles.iter().map(|role| (*role).to_owned()).collect();
    NodeInfo {
        data_dir_id: name.to_owned(),
        name: name.to_owned(),
        data_dir_path: String::new(),
        address,
        zone: "z".to_owned(),
        roles,
        format: format::NEWEST,
    }
}

fn table() -> Table {
    let mut table = Table::bootstrap("c".to_owned(), info("a", &["ingester"]), (3, 1), 7);
    table.admit(info("b", &["ingester", "store-gateway"]), 8);
    table.admit(info("q", &["querier", "of-a-newer-build"]), 9);
    table.host(1, &[2, 1]);
    table
}

#[test]
fn topology_reflects_the_table() {
    let table = table();
    let [a, b] = ["a:1", "b:1"].map(|name| Address::Remote(name.to_owned()));
    let topology = Topology::of(&table, None);
    assert_eq!((topology.version(), topology.partitions()), (1, 3));
    let members = |partition| {
        let group = topology.group(partition)?;
        Some(group.members.iter().map(|member| &member.address).collect::<Vec<_>>())
    };
    assert_eq!([0, 1, 3].map(members), [Some(vec![&a]), Some(vec![&b, &a]), None]);
    let first = FIRST_REPLICA;
    let states = [0, first, first + 1, first + 3, first + 4, first + 5];
    use ReplicaState::{Current, Former, Unknown};
    assert_eq!(
        states.map(|replica| topology.replica_state(replica)),
        [Unknown, Current, Former, Current, Current, Unknown]
    );
    assert_eq!(topology.ingesters().iter().collect::<Vec<_>>(), [&a, &b]);
    assert_eq!(topology.store_gateways(), std::slice::from_ref(&b));

    // A process with a new address keeps its replicas.
    let new = Address::Remote("new:1".to_owned());
    let topology = Topology::of(&table, Some((1, &new)));
    assert_eq!(topology.group(1).unwrap().member_at(&new), Some(first + 4));
    // Replicas of dropped former groups are no longer needed.
    let topology = topology.without_former();
    assert_eq!(topology.replica_state(first + 1), ReplicaState::Gone);
    assert!(!topology.ingesters().contains(&a));
}

/// Existing tables stay readable, and the written JSON matches docs/formats/cluster.md.
#[test]
fn format_4_matches_golden_file() {
    let golden = include_str!("../../testdata/table-v4.json").trim_end();
    let table = Table::decode(golden.as_bytes()).unwrap();
    assert_eq!(String::from_utf8_lossy(&table.encode()), golden);
    assert_eq!(table.hosted().into_iter().collect::<Vec<_>>(), [(1, vec![0, 1, 2]), (3, vec![1])]);
    assert!(table.node(3).unwrap().leaving);
}

#[test]
fn newer_format_is_rejected_with_its_version() {
    let mut newer = table();
    newer.format = format::NEWEST + 1;
    assert_eq!(Table::decode(&newer.encode()), Err(TableError::TooNew(format::NEWEST + 1)));
    let unread = br#"{"format":99,"all":"else is different"}"#;
    assert_eq!(Table::decode(unread), Err(TableError::TooNew(99)));
}

#[test]
fn format_before_the_first_release_is_rejected_with_its_version() {
    for format in 1..format::FIRST {
        let error = Table::decode(&Table { format, ..table() }.encode()).unwrap_err();
        assert_eq!(error, TableError::TooOld(format));
        assert!(error.to_string().ends_with("the oldest supported format is 4"), "{error}");
    }
}

#[test]
fn inconsistent_tables_are_rejected() {
    let check = |change: fn(&mut Table)| {
        let mut table = table();
        change(&mut table);
        let decoded = Table::decode(&table.encode());
        assert!(matches!(decoded, Err(TableError::Corrupt(_))), "{decoded:?}");
    };
    let whole = table();
    assert_eq!(Table::decode(&whole.encode()), Ok(whole));
    check(|table| table.version = 0);
    check(|table| table.partitions.clear());
    check(|table| table.next_node = 3);
    check(|table| table.next_replica = FIRST_REPLICA + 4);
    check(|table| table.next_replica = 1 << 33);
    check(|table| table.nodes.swap(0, 1));
    check(|table| table.nodes[1].info.address = table.nodes[0].info.address.clone());
    check(|table| table.nodes[1].info.data_dir_id = table.nodes[0].info.data_dir_id.clone());
    check(|table| table.partitions[0].replicas[0].node = 9);
    check(|table| table.partitions[0] = table.partitions[1].clone());
}

#[test]
fn deltas_rebuild_the_table_unless_they_exceed_its_size() {
    let first = Table::bootstrap("c".to_owned(), info("a", &["ingester"]), (16, 1), 7);
    let (mut versions, mut deltas) = (vec![first], Deltas::default());
    let mut change = |change: fn(&mut Table)| {
        let old = &versions[versions.len() - 1];
        let mut new = Table { version: old.version + 1, ..old.clone() };
        change(&mut new);
        deltas.push(old, &new);
        let made = |old: &Table| old.with_deltas(&deltas.since(old.version)).unwrap();
        let reach = versions.iter().filter(|old| made(old) == new).count();
        assert!(new.with_deltas(&deltas.since(old.version)).is_err() || reach == 0);
        versions.push(new);
        reach
    };
    assert_eq!(change(|table| assert_eq!(table.admit(info("b", &["ingester"]), 8), 2)), 1);
    assert_eq!(change(|table| table.host(3, &[2, 1])), 2);
    assert_eq!(change(|table| table.nodes[0].leaving = true), 3);
    assert_eq!(change(|table| table.forget_node(2, None, 9)), 4);
    assert_eq!(change(|table| (0..16).for_each(|partition| table.host(partition, &[1]))), 1);
}

/// Generates corrupted copies of `whole`: some bytes are replaced, often with JSON characters, and
/// the end may be truncated.
fn damaged(whole: &[u8]) -> impl Strategy<Value = Vec<u8>> + use<> {
    let changes = prop::collection::vec((0..whole.len(), any::<u8>()), 0..4);
    (Just(whole.to_vec()), changes, prop::option::of(0..whole.len())).prop_map(
        |(mut bytes, changes, cut)| {
            for (at, byte) in changes {
                let json = b"0123456789,:{}[]\""[usize::from(byte) % 17];
                bytes[at] = if byte < 128 { json } else { byte };
            }
            bytes.truncate(cut.unwrap_or(usize::MAX));
            bytes
        },
    )
}

/// Returns a delta that moves one partition of [`table`].
fn delta() -> Bytes {
    let (mut new, mut deltas) = (Table { version: 2, ..table() }, Deltas::default());
    new.host(2, &[2]);
    deltas.push(&table(), &new);
    deltas.since(1).remove(0)
}

proptest! {
    #[test]
    fn corrupt_delta_is_rejected_or_yields_a_valid_table(bytes in damaged(&delta())) {
        if let Ok(table) = table().with_deltas(&[bytes.into()]) {
            prop_assert_eq!(Topology::of(&table, None).version(), table.version);
        }
    }

    /// A corrupted table is either rejected or safe to use.
    #[test]
    fn mutated_table_is_rejected_or_safe_to_use(bytes in damaged(&table().encode())) {
        if let Ok(mut table) = Table::decode(&bytes) {
            let again = Table::decode(&table.encode());
            prop_assert_eq!(again, Ok(table.clone()));
            prop_assert_eq!(Topology::of(&table, None).version(), table.version);
            table.forget_node(1, None, 0);
            table.admit(info("new", &["ingester"]), 0);
        }
    }
}
