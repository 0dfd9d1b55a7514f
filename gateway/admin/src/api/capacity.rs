//! Checks that the data fits before a command starts to move it.

use bytesize::ByteSize;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::Client;
use cairn_storage_api::cluster::space::Spaces;
use cairn_storage_base::types::{ClusterMap, Form};

/// Returns the space of the disks, or `None` if one that is up does not report it, as those of older releases.
pub(super) async fn spaces(client: &Client, map: &ClusterMap) -> Result<Option<Spaces>, S3Error> {
    let spaces = Spaces::new(&client.overview().await?, &client.reports().await);
    let mut up = map.disks.iter().filter(|disk| disk.accepts_chunks() && client.is_up(disk.id));
    Ok(up.all(|disk| spaces.of(disk.id).is_some()).then_some(spaces))
}

/// Returns the bytes on the disks for each byte of a chunk in `form`.
pub(super) fn overhead(map: &ClusterMap, form: Form) -> f64 {
    match form {
        Form::Copies => map.copies().max(1) as f64,
        Form::Shards(scheme) => scheme.width() as f64 / scheme.data() as f64,
    }
}

/// Checks that `bytes` of pieces fit on the disks of `new`, within the limit for background moves.
///
/// # Errors
/// `OperationAborted`, with the amount that is missing.
pub(super) fn check(client: &Client, spaces: &Spaces, new: &ClusterMap, bytes: u64) -> Result<(), S3Error> {
    let missing = spaces.missing(new, new.layout.form_for(u32::MAX), bytes);
    if missing == 0 {
        return Ok(());
    }
    let remedy = match new.disks.iter().filter(|disk| disk.accepts_chunks() && !client.is_up(disk.id)).count() {
        0 => "Add or enlarge disks, or delete objects.".to_owned(),
        down => format!("Disks that are down ({down}) count as having no space: bring them back, or add others."),
    };
    let message = format!(
        "The data would not fit: it takes about {} afterwards, and {} of space is missing on the disks that would have to \
         hold it. {remedy} With --force the move starts, and pauses when the disks are nearly full.",
        ByteSize(bytes),
        ByteSize(missing),
    );
    Err(S3Error::with(Code::OperationAborted, message))
}
