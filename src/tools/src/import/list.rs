//! Lists the source and the target of an import together.

use anyhow::Result;
use cairn_gateway_remote::list::{Checked, take_lowest};
pub use cairn_gateway_remote::list::{Listed, Lister, Version};
use futures::Stream;

use super::copy::BucketPair;
use super::seaweedfs;

enum Source<'a> {
    Ordered(Box<Checked<'a>>),
    Seaweedfs(seaweedfs::Keys<'a>),
}

/// Streams each key of either store, with its versions in the source and in the target.
pub async fn list_both(way: &BucketPair) -> Result<impl Stream<Item = Result<(String, Vec<Version>, Vec<Version>)>>> {
    let source = match way.is_seaweedfs {
        true => Source::Seaweedfs(Box::pin(seaweedfs::Keys::list(way)).await?),
        false => Source::Ordered(Box::new(Checked::new(&way.source, &way.bucket))),
    };
    let target = Lister::new(&way.target, &way.bucket);
    let target = if way.target_exists { target } else { target.empty() };
    let start = (source, target, None::<Listed>, None::<Listed>);
    Ok(futures::stream::try_unfold(start, |(mut source, mut target, mut from, mut to)| async move {
        if from.is_none() {
            from = match &mut source {
                Source::Ordered(keys) => keys.next().await?,
                Source::Seaweedfs(keys) => keys.next().await?,
            };
        }
        if to.is_none() {
            to = target.next().await?;
        }
        anyhow::Ok(take_lowest(&mut from, &mut to).map(|merged| (merged, (source, target, from, to))))
    }))
}
