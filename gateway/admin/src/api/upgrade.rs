//! The admin routes of `cairn upgrade`.

use cairn_gateway_admin_types::settings::{NodeLevels, UpgradeReport};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::client::Client;
use cairn_storage_api::client::upgrade::{self, LevelSurvey, NodeLevelSurvey, UpgradeError};
use cairn_storage_base::types::ClusterLevel;

pub async fn fetch_upgrade_report(client: &Client) -> UpgradeReport {
    build_upgrade_report(&upgrade::survey_levels(client).await)
}

/// Finishes an upgrade by raising the cluster level, which enables newer storage formats, and returns the new upgrade
/// status.
///
/// # Errors
/// `OperationAborted` with the reasons why the level cannot be raised, or the error of a root group that does not
/// respond.
pub async fn finish_upgrade(client: &Client) -> Result<UpgradeReport, S3Error> {
    match upgrade::raise_cluster_to_newest_level(client).await {
        Ok(survey) => Ok(build_upgrade_report(&survey)),
        Err(UpgradeError::Service(error)) => Err(error.into()),
        Err(error) => Err(S3Error::with_message(Code::OperationAborted, error.to_string())),
    }
}

fn build_upgrade_report(survey: &LevelSurvey) -> UpgradeReport {
    let node = |NodeLevelSurvey { node, report }: &NodeLevelSurvey| {
        let levels = report.as_ref().ok().map(|report| match report {
            Some(report) => (report.supported, report.levels.required),
            None => (ClusterLevel::V1, ClusterLevel::V1),
        });
        let (supported_level, required_level) = levels.map(|(supported, required)| (supported.0, required.0)).unzip();
        NodeLevels { id: node.id.0, address: node.address.clone(), supported_level, required_level }
    };
    let nodes = survey.nodes.iter().map(node).collect();
    let blockers = survey.blockers(ClusterLevel::NEWEST);
    UpgradeReport { level: survey.level.0, newest_level: ClusterLevel::NEWEST.0, nodes, blockers }
}
