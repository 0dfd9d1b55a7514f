//! The extractor of the handlers that change identities.

use axum::extract::{FromRequest, FromRequestParts};
use cairn_gateway_admin_types::identities::Renaming;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::gateway::document::Document;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::routing::response::no_content;
use cairn_gateway_iam::identities::{change, renaming, table};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::Entity;
use serde::de::DeserializeOwned;

use super::checks::check_change;

/// An authorized request to change identities. It hides the cluster's client, so that every change is checked.
pub(super) struct Editor {
    gateway: Gateway,
    pass: Pass,
    request: Request,
}

impl FromRequest<()> for Editor {
    type Rejection = S3Error;

    async fn from_request(request: axum::extract::Request, (): &()) -> Result<Self, S3Error> {
        let (mut parts, body) = request.into_parts();
        let (gateway, pass) =
            (Gateway::from_request_parts(&mut parts, &()).await?, Pass::from_request_parts(&mut parts, &()).await?);
        Ok(Self { gateway, pass, request: Request::from_request(http::Request::from_parts(parts, body), &()).await? })
    }
}

impl Editor {
    pub(super) async fn table(&self) -> Result<UserTable, S3Error> {
        table(&self.gateway, self.pass).await
    }

    pub(super) async fn body(&mut self) -> Result<Document, S3Error> {
        self.request.read_document(&self.gateway).await
    }

    /// Parses the body, or fails with `problem`. The parser's message is not passed on, because it may quote a secret.
    pub(super) async fn json<T: DeserializeOwned>(&mut self, problem: &str) -> Result<T, S3Error> {
        serde_json::from_slice(&self.body().await?).map_err(|_| S3Error::with(Code::InvalidArgument, problem))
    }

    /// Checks and applies a command. The result is 204, unless the root group rejects the command.
    pub(super) async fn apply(&self, command: RootCommand) -> Reply {
        check_change(&self.gateway, self.pass, &self.request, &command).await?;
        change(&self.gateway, self.pass, command).await.map(|_| no_content())
    }

    pub(super) async fn rename(mut self, entity: Entity, name: &str) -> Reply {
        let wanted: Renaming =
            self.json("The body must be JSON with the optional string fields \"name\" and \"path\".").await?;
        self.apply(renaming(entity, name, wanted.name.as_deref(), wanted.path.as_deref())?).await
    }
}
