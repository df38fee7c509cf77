//! openraft's test suite for log stores and state machines.
//!
//! The remaining cases of the suite need features that Varve's groups do not use:
//!
//! - Membership changes: `last_membership_in_log`, `last_membership_in_log_multi_step`, the five
//!   `get_membership_from_*` cases, the three `get_initial_state_membership_*` cases,
//!   `last_applied_state`, `apply_single`, `apply_multiple`, `snapshot_meta` and
//!   `snapshot_meta_optional`.
//! - Snapshot transfer: `transfer_snapshot`, and six cases whose log starts after an installed
//!   snapshot: `get_initial_state_last_log_lt_sm`, `get_initial_state_last_log_lt_sm_past_snapshot`,
//!   `get_initial_state_sm_lt_purged`, `get_initial_state_inverted_log_order`,
//!   `get_initial_state_conflict_at_same_index` and `get_initial_state_re_apply_committed`.

use std::sync::Arc;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use varve_disk::SimDisk;
use varve_wal::Position;

use super::world::{LOG, open_wal};
use crate::log_store::LogStore;
use crate::state_machine::{Progress, StateMachine};
use crate::types::Types;

struct Builder;

impl StoreBuilder<Types, LogStore, StateMachine> for Builder {
    async fn build(&self) -> Result<((), LogStore, StateMachine), StorageError<Types>> {
        let applied = Position::default();
        let (progress, membership) = (Arc::new(Progress::new(applied)), Default::default());
        let store = LogStore::new(open_wal(&SimDisk::new(0)).replica(LOG));
        Ok(((), store, StateMachine { progress, applied, membership }))
    }
}

macro_rules! suite {
    ($($case:ident),* $(,)?) => {$(
        #[tokio::test(start_paused = true)]
        async fn $case() {
            let ((), store, machine) = Builder.build().await.unwrap();
            Suite::<Types, LogStore, StateMachine, Builder, ()>::$case(store, machine).await.unwrap();
        }
    )*};
}

suite!(
    last_membership_in_log_initial,
    get_membership_initial,
    get_initial_state_without_init,
    get_initial_state_with_state,
    get_initial_state_last_log_gt_sm,
    get_initial_state_log_ids,
    save_vote,
    get_log_entries,
    limited_get_log_entries,
    leader_bounded_stream,
    entries_stream,
    try_get_log_entry,
    log_reader_reads_new_entries,
    initial_logs,
    get_log_state,
    get_log_id,
    last_id_in_log,
    purge_logs_upto_0,
    purge_logs_upto_5,
    purge_logs_upto_20,
    delete_logs_after_11,
    delete_logs_after_5,
    delete_logs_after_0,
    delete_logs_after_none,
    append_to_log,
);
