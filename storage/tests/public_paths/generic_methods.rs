//! Calls the generic methods of release 0.4.0, which cannot be named without arguments. The closures never run.

use cairn_storage::*;

fn any<T>() -> T {
    unreachable!()
}

#[test]
fn generic_methods_exist() {
    let _ = || {
        let _ = cluster::StartError::io("", any());
        let _ = cluster::diagnosis::Problem::new("", "", "");
        let _ = cluster::peers::Kept::newest(std::iter::empty());
        cluster::peers::Peers::see_own(any(), std::iter::empty());
        let _ = cluster::peers::Peers::begin_round(any(), any(), any(), any(), &mut rand::rng());
        let _ = meta::GroupStore::install(any(), [], &[]);
        let _ = meta::GroupStore::apply::<meta::Batch>;
        let _ = meta::GroupStore::apply_around_damage::<meta::Batch>;
        let _ = meta::archive::Archive::open("");
        let _ = meta::archive::Archive::install(any(), any(), []);
        let _ = meta::record::AccessKey::new(any(), "", "", 0);
        let _ = meta::record::Amount::zip(any(), (0, 0), u64::max).minus((0, 0));
        let _ = meta::record::BucketRecord::new(any(), "", any());
        let _ = meta::record::UserRecord::new(any(), "", "", "");
        let _ = repair::Scrub::with_metadata(any(), any::<fn() -> _>());
        let _ = seal::Keyring::new([]);
        let _ = seal::Keyring::of_secrets([]);
        seal::Keyring::follow_level(any(), any::<fn() -> _>());
    };
    let _ = async |client: &client::Client| {
        use supervisor::{Exit, Restart, StopDisk, StopReplica, Task};

        let _ = client.submit(any(), any::<meta::Command>()).await;
        let _ = client.submit_as(None, Vec::new(), any(), any::<meta::Command>()).await;
        let _ = client.read(any(), any::<meta::Query>()).await;
        let _ = raft::Replicas::prepare_repair(any(), any(), Vec::new(), |_| true).await;
        Task::<Restart>::run(any(), (), async |()| ()).await;
        drop(Task::<Restart>::spawn(any(), (), async |()| ()));
        Task::<StopReplica>::spawn(any(), any(), |_| ());
        drop(Task::<StopDisk>::start_thread(any(), any(), || (), |_| ()));
        drop(Task::<StopDisk>::spawn_thread(any(), any(), || (), |_| ()));
        drop(Task::<Exit>::spawn_thread(any(), || ()));
    };
}
