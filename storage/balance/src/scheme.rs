//! Decides which erasure coding schemes a cluster's disks can hold.

use cairn_storage_base::placement::FailureTolerance;
use cairn_storage_base::types::{ClusterMap, ErasureScheme};

use crate::spread::best_node_tolerance;
use crate::topology::Topology;

/// A refusal names each scheme that fits if there are at most this many, and ranges of them otherwise.
const MAX_LISTED_SCHEMES: usize = 15;

/// Why the redundancy cannot be changed, worded for an operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RedundancyRefusal(pub String);

/// Checks that the disks of `map` can hold `scheme`.
///
/// # Errors
/// Fewer disks accept chunks than the scheme has shards, or no placement of them survives the failures that the cluster
/// guarantees to survive. The refusal names the schemes that fit.
pub fn check_scheme_fits(map: &ClusterMap, scheme: ErasureScheme) -> Result<(), RedundancyRefusal> {
    let topology = Topology::from_map(map);
    let guaranteed = FailureTolerance::guaranteed(map);
    let Some(reason) = find_scheme_obstacle(&topology, guaranteed, scheme) else { return Ok(()) };
    let with_parity = |parity: u8| -> Vec<ErasureScheme> {
        let schemes = (2..ErasureScheme::MAX_WIDTH as u8).filter_map(|data| ErasureScheme::new(data, parity).ok());
        schemes.filter(|scheme| find_scheme_obstacle(&topology, guaranteed, *scheme).is_none()).collect()
    };
    let fitting: Vec<Vec<ErasureScheme>> = (1..ErasureScheme::MAX_WIDTH as u8).map(with_parity).collect();
    let is_short = fitting.iter().flatten().count() <= MAX_LISTED_SCHEMES;
    let names = fitting.iter().flat_map(|schemes| match &schemes[..] {
        [first, _, .., last] if !is_short => vec![format!("{first} to {last}")],
        _ => schemes.iter().map(ErasureScheme::to_string).collect(),
    });
    let advice = match names.collect::<Vec<_>>().join(", ") {
        names if names.is_empty() => "no scheme fits, so keep copies or add disks".to_owned(),
        names => format!("add disks or nodes, or choose a scheme that fits: {names}"),
    };
    Err(RedundancyRefusal(format!("the cluster cannot hold {scheme}: {reason}; {advice}")))
}

/// Returns the reason why the disks cannot hold `scheme`, if there is one.
pub fn find_scheme_obstacle(
    topology: &Topology,
    guaranteed: FailureTolerance,
    scheme: ErasureScheme,
) -> Option<String> {
    let width = scheme.width();
    let parity = scheme.parity_shards();
    if topology.disks.len() < width {
        return Some(format!("it needs {width} disks that accept data, and the cluster has {}", topology.disks.len()));
    }
    let count = |count: usize, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    if parity < guaranteed.disks {
        let lost = count(parity, "disk");
        let guaranteed = count(guaranteed.disks, "disk");
        return Some(format!("it survives the loss of {lost}, and the cluster must survive the loss of {guaranteed}"));
    }
    (best_node_tolerance(topology, width, parity) < guaranteed.nodes).then(|| {
        let nodes = count(topology.nodes.len(), "node");
        let lost = count(guaranteed.nodes, "node");
        format!("with {width} shards on {nodes}, the loss of {lost} could take more than {}", count(parity, "shard"))
    })
}
