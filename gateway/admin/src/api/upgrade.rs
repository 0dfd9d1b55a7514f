//! The admin routes of `cairn upgrade`: `GET /_cairn/admin/v1/upgrade` and `POST /_cairn/admin/v1/upgrade/finish`.
//!
//! Both return `{"level", "newest_level", "nodes": [{"id", "address", "supported_level", "required_level"}],
//! "blockers": [text]}`. A node's levels are `null` if it does not respond.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::Client;
use cairn_storage_api::client::upgrade::{self, NodeSurvey, Survey, UpgradeError};
use cairn_storage_base::types::Level;
use serde_json::{Value, json};

pub async fn status(client: &Client) -> Value {
    render(&upgrade::survey(client).await)
}

/// Finishes an upgrade by raising the cluster level, which enables newer storage formats, and returns the new upgrade
/// status.
///
/// # Errors
/// `OperationAborted` with the reasons why the level cannot be raised, or the error of a root group that does not
/// respond.
pub async fn finish(client: &Client) -> Result<Value, S3Error> {
    match upgrade::finish(client).await {
        Ok(survey) => Ok(render(&survey)),
        Err(UpgradeError::Service(error)) => Err(error.into()),
        Err(error) => Err(S3Error::with(Code::OperationAborted, error.to_string())),
    }
}

fn render(survey: &Survey) -> Value {
    let node = |NodeSurvey { node, report }: &NodeSurvey| {
        let levels = report.as_ref().ok().map(|report| match report {
            Some(report) => (report.supported, report.levels.required),
            None => (Level::V1, Level::V1),
        });
        let (supported, required) = levels.unzip();
        json!({ "id": node.id.0, "address": node.address, "supported_level": supported, "required_level": required })
    };
    json!({
        "level": survey.level,
        "newest_level": Level::NEWEST,
        "nodes": survey.nodes.iter().map(node).collect::<Vec<_>>(),
        "blockers": survey.blockers(Level::NEWEST),
    })
}
