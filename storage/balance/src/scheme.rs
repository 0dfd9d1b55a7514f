//! Decides which erasure coding schemes a cluster's disks can hold.

use cairn_storage_base::placement::Tolerance;
use cairn_storage_base::types::{ClusterMap, Scheme};

use crate::spread::best_node_tolerance;
use crate::topology::Topology;

/// A refusal names each scheme that fits if there are at most this many, and ranges of them otherwise.
const MAX_LISTED: usize = 15;

/// Why the redundancy cannot be changed, worded for an operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

/// Checks that the disks of `map` can hold `scheme`.
///
/// # Errors
/// Fewer disks accept chunks than the scheme has shards, or no placement of them survives the failures that the cluster
/// promises to survive. The refusal names the schemes that fit.
pub fn check_scheme(map: &ClusterMap, scheme: Scheme) -> Result<(), Refusal> {
    let (topology, promised) = (Topology::of(map), Tolerance::promised(map));
    let Some(why) = obstacle(&topology, promised, scheme) else { return Ok(()) };
    let with_parity = |parity: u8| -> Vec<Scheme> {
        let schemes = (2..Scheme::MAX_WIDTH as u8).filter_map(|data| Scheme::new(data, parity).ok());
        schemes.filter(|scheme| obstacle(&topology, promised, *scheme).is_none()).collect()
    };
    let fitting: Vec<Vec<Scheme>> = (1..Scheme::MAX_WIDTH as u8).map(with_parity).collect();
    let is_short = fitting.iter().flatten().count() <= MAX_LISTED;
    let names = fitting.iter().flat_map(|schemes| match &schemes[..] {
        [first, _, .., last] if !is_short => vec![format!("{first} to {last}")],
        _ => schemes.iter().map(Scheme::to_string).collect(),
    });
    let advice = match names.collect::<Vec<_>>().join(", ") {
        names if names.is_empty() => "no scheme fits, so keep copies or add disks".to_owned(),
        names => format!("add disks or nodes, or choose a scheme that fits: {names}"),
    };
    Err(Refusal(format!("the cluster cannot hold {scheme}: {why}; {advice}")))
}

/// Returns the reason why the disks cannot hold `scheme`, if there is one.
pub fn obstacle(topology: &Topology, promised: Tolerance, scheme: Scheme) -> Option<String> {
    let (width, parity) = (scheme.width(), scheme.parity());
    if topology.disks.len() < width {
        return Some(format!("it needs {width} disks that accept data, and the cluster has {}", topology.disks.len()));
    }
    let count = |count: usize, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    if parity < promised.disks {
        let (lost, promised) = (count(parity, "disk"), count(promised.disks, "disk"));
        return Some(format!("it survives the loss of {lost}, and the cluster must survive the loss of {promised}"));
    }
    (best_node_tolerance(topology, width, parity) < promised.nodes).then(|| {
        let (nodes, lost) = (count(topology.nodes.len(), "node"), count(promised.nodes, "node"));
        format!("with {width} shards on {nodes}, the loss of {lost} could take more than {}", count(parity, "shard"))
    })
}
