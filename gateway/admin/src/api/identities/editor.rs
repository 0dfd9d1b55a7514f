//! The extractor of the handlers that change identities.

use axum::extract::{FromRequest, FromRequestParts};
use cairn_gateway_admin_types::identities::RenameRequest;
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::gateway::document::RequestDocument;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::routing::response::no_content;
use cairn_gateway_iam::identities::{apply_change_and_refresh, load_user_table, rename_command};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::IamEntityKind;
use serde::de::DeserializeOwned;

use super::authorization::audit_and_authorize_change;

/// An authorized request to change identities. It hides the cluster's client, so that every change is checked.
pub(super) struct IdentityEditor {
    gateway: Gateway,
    pass: AuthorizedPass,
    request: GatewayRequest,
}

impl FromRequest<()> for IdentityEditor {
    type Rejection = S3Error;

    async fn from_request(request: axum::extract::Request, (): &()) -> Result<Self, S3Error> {
        let (mut parts, body) = request.into_parts();
        let gateway = Gateway::from_request_parts(&mut parts, &()).await?;
        let pass = AuthorizedPass::from_request_parts(&mut parts, &()).await?;
        Ok(Self {
            gateway,
            pass,
            request: GatewayRequest::from_request(http::Request::from_parts(parts, body), &()).await?,
        })
    }
}

impl IdentityEditor {
    pub(super) async fn load_user_table(&self) -> Result<UserTable, S3Error> {
        load_user_table(&self.gateway, self.pass).await
    }

    pub(super) async fn read_body(&mut self) -> Result<RequestDocument, S3Error> {
        self.request.read_verified_body(&self.gateway).await
    }

    /// Parses the body, or fails with `error_message`. The parser's message is not passed on, because it may quote a secret.
    pub(super) async fn read_json<T: DeserializeOwned>(&mut self, error_message: &str) -> Result<T, S3Error> {
        serde_json::from_slice(&self.read_body().await?)
            .map_err(|_| S3Error::with_message(Code::InvalidArgument, error_message))
    }

    /// Checks and applies a command. The result is 204, unless the root group rejects the command.
    pub(super) async fn authorize_and_apply(&self, command: RootCommand) -> HandlerResult {
        audit_and_authorize_change(&self.gateway, self.pass, &self.request, &command).await?;
        apply_change_and_refresh(&self.gateway, self.pass, command).await.map(|_| no_content())
    }

    pub(super) async fn rename_entity(mut self, entity: IamEntityKind, name: &str) -> HandlerResult {
        let rename: RenameRequest =
            self.read_json("The body must be JSON with the optional string fields \"name\" and \"path\".").await?;
        self.authorize_and_apply(rename_command(entity, name, rename.name.as_deref(), rename.path.as_deref())?).await
    }
}
