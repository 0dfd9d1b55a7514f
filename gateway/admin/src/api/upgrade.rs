//! The admin routes of `cairn upgrade`.

use cairn_gateway_admin_types::settings::{NodeLevels, Upgrade};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::Client;
use cairn_storage_api::client::upgrade::{self, NodeSurvey, Survey, UpgradeError};
use cairn_storage_base::types::Level;

pub async fn status(client: &Client) -> Upgrade {
    render(&upgrade::survey(client).await)
}

/// Finishes an upgrade by raising the cluster level, which enables newer storage formats, and returns the new upgrade
/// status.
///
/// # Errors
/// `OperationAborted` with the reasons why the level cannot be raised, or the error of a root group that does not
/// respond.
pub async fn finish(client: &Client) -> Result<Upgrade, S3Error> {
    match upgrade::finish(client).await {
        Ok(survey) => Ok(render(&survey)),
        Err(UpgradeError::Service(error)) => Err(error.into()),
        Err(error) => Err(S3Error::with(Code::OperationAborted, error.to_string())),
    }
}

fn render(survey: &Survey) -> Upgrade {
    let node = |NodeSurvey { node, report }: &NodeSurvey| {
        let levels = report.as_ref().ok().map(|report| match report {
            Some(report) => (report.supported, report.levels.required),
            None => (Level::V1, Level::V1),
        });
        let (supported_level, required_level) = levels.map(|(supported, required)| (supported.0, required.0)).unzip();
        NodeLevels { id: node.id.0, address: node.address.clone(), supported_level, required_level }
    };
    let (nodes, blockers) = (survey.nodes.iter().map(node).collect(), survey.blockers(Level::NEWEST));
    Upgrade { level: survey.level.0, newest_level: Level::NEWEST.0, nodes, blockers }
}
