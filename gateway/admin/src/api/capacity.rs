//! Checks that the data fits before a command starts to move it.

use bytesize::ByteSize;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::Client;
use cairn_storage_api::cluster::space::SpaceByDisk;
use cairn_storage_base::types::{ClusterMap, StorageForm};

/// Returns the space of the disks, or `None` if one that is up does not report it, as those of older releases.
pub(super) async fn load_disk_spaces(client: &Client, map: &ClusterMap) -> Result<Option<SpaceByDisk>, S3Error> {
    let spaces = SpaceByDisk::new(&client.fetch_overview().await?, &client.node_reports().await);
    let mut up_disks = map.disks.iter().filter(|disk| disk.accepts_chunks() && client.is_up(disk.id));
    Ok(up_disks.all(|disk| spaces.disk_space(disk.id).is_some()).then_some(spaces))
}

/// Returns the bytes on the disks for each byte of a chunk in `form`.
pub(super) fn storage_overhead(map: &ClusterMap, form: StorageForm) -> f64 {
    match form {
        StorageForm::Copies => map.achievable_copy_count().max(1) as f64,
        StorageForm::Shards(scheme) => scheme.width() as f64 / scheme.data_shards() as f64,
    }
}

/// Checks that `bytes` of pieces fit on the disks of `new_map`, within the limit for background moves.
///
/// # Errors
/// `OperationAborted`, with the amount that is missing.
pub(super) fn check_data_fits(
    client: &Client,
    spaces: &SpaceByDisk,
    new_map: &ClusterMap,
    bytes: u64,
) -> Result<(), S3Error> {
    let missing_bytes = spaces.bytes_that_do_not_fit(new_map, new_map.layout.form_for(u32::MAX), bytes);
    if missing_bytes == 0 {
        return Ok(());
    }
    let remedy = match new_map.disks.iter().filter(|disk| disk.accepts_chunks() && !client.is_up(disk.id)).count() {
        0 => "Add or enlarge disks, or delete objects.".to_owned(),
        down => format!("Disks that are down ({down}) count as having no space: bring them back, or add others."),
    };
    let message = format!(
        "The data would not fit: it takes about {} afterwards, and {} of space is missing on the disks that would have to \
         hold it. {remedy} With --force the move starts, and pauses when the disks are nearly full.",
        ByteSize(bytes),
        ByteSize(missing_bytes),
    );
    Err(S3Error::with_message(Code::OperationAborted, message))
}
