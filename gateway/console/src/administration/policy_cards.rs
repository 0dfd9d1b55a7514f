//! Cards for the attached and inline policies of a user or IAM group.

use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

use super::policies::{EXAMPLE, decoded, editor, posted};
use super::{button, card, delete_button, input, members, offers, withdrawal};
use crate::language::t;
use crate::{ConsoleRequest, form, link};

pub(super) struct Holder<'a> {
    /// `User` or `Group`, as spelled in the names of IAM actions.
    kind: &'static str,
    param: (&'static str, &'a str),
}

impl<'a> Holder<'a> {
    pub fn user(name: &'a str) -> Self {
        Self { kind: "User", param: ("UserName", name) }
    }

    pub fn group(name: &'a str) -> Self {
        Self { kind: "Group", param: ("GroupName", name) }
    }

    pub async fn cards(&self, visit: &ConsoleRequest, here: &str) -> Markup {
        let (attached, inline) = (self.attached(visit, here).await, self.inline(visit, here).await);
        html! { (attached) (inline) }
    }

    async fn attached(&self, visit: &ConsoleRequest, here: &str) -> Markup {
        let kind = self.kind;
        let all =
            visit.iam("ListPolicies", &[("MaxItems", "1000")]).await.ok().filter(|all| all.get("Marker").is_empty());
        let attached = visit.iam(&format!("ListAttached{kind}Policies"), &[self.param]).await;
        card(t("Attached policies"), &attached, |found| {
            html! {
                ul.entries { @for policy in members(found, "AttachedPolicies") { li {
                    a href=(link("managed-policy", &[("arn", policy.get("PolicyArn"))])) { (policy.get("PolicyName")) }
                    @if offers(visit, &format!("Detach{kind}Policy")) { (withdrawal(t("Detach"), &button(here, ("detach", policy.get("PolicyArn")), t("Detach")))) }
                } } }
                @if offers(visit, &format!("Attach{kind}Policy")) {
                    (form::post(here, "controls", html! {
                        @if let Some(all) = &all {
                            label { (t("Policy to attach")) select name="arn" required {
                                option value="" { "…" }
                                @for policy in members(all, "Policies") { option value=(policy.get("Arn")) { (policy.get("PolicyName")) } }
                            } }
                        } @else { (input(visit, t("Policy ARN"), "arn")) }
                        button name="do" value="attach" { (t("Attach")) }
                    }))
                }
            }
        })
    }

    /// Renders the inline policies. Only the one named by the `inline` query parameter is shown in full.
    async fn inline(&self, visit: &ConsoleRequest, here: &str) -> Markup {
        let (kind, open) = (self.kind, visit.param("inline"));
        let names = visit.iam(&format!("List{kind}Policies"), &[self.param]).await;
        let at = |name: &str| format!("{here}&inline={}", cairn_gateway_protocol::auth::sign::uri_encode(name));
        let may_put = offers(visit, &format!("Put{kind}Policy"));
        let save = html! { @if may_put { button.main name="do" value="put-inline" { (t("Save")) } } };
        let list = card(t("Inline policies"), &names, |found| {
            html! {
                ul.entries { @for name in members(found, "PolicyNames") { li {
                    a href={ (at(&name.text)) "#inline" } { (name.text) }
                    @if offers(visit, &format!("Delete{kind}Policy")) {
                        (delete_button(here, ("delete-inline", &name.text), t("Delete…"), t("The policy document is deleted permanently.")))
                    }
                } } }
                @if may_put && open.is_empty() {
                    details.confirm open[visit.field("do") == "put-inline"] {
                        summary.button { (t("New inline policy")) }
                        (form::post(here, "", html! { (input(visit, t("Name"), "policy")) (editor(visit, EXAMPLE, true)) (save) }))
                    }
                }
            }
        });
        if open.is_empty() {
            return list;
        }
        let policy = visit.iam(&format!("Get{kind}Policy"), &[self.param, ("PolicyName", open)]).await;
        html! {
            (list)
            div id="inline" { (card(open, &policy, |found| form::post(&at(open), "", html! {
                (form::hidden("policy", open)) (editor(visit, &decoded(found.get("PolicyDocument")), may_put)) (save)
            }))) }
        }
    }

    /// Refuses a new inline policy whose name is taken, because IAM would replace the existing one.
    async fn check_name_is_free(&self, visit: &ConsoleRequest) -> Result<(), S3Error> {
        let names = visit.iam(&format!("List{}Policies", self.kind), &[self.param, ("MaxItems", "1000")]).await?;
        if members(&names, "PolicyNames").iter().any(|name| name.text.eq_ignore_ascii_case(visit.field("policy"))) {
            let problem =
                t("An inline policy with this name already exists. Open it to change it, or choose another name.");
            return Err(S3Error::with(Code::InvalidArgument, problem));
        }
        Ok(())
    }

    pub async fn act(&self, visit: &ConsoleRequest) -> Result<(), S3Error> {
        if visit.field("do") == "put-inline" && visit.param("inline").is_empty() {
            Box::pin(self.check_name_is_free(visit)).await?;
        }
        let document = posted(visit);
        let (verb, mut params) = match visit.field("do") {
            "attach" => ("Attach", vec![("PolicyArn", visit.field("arn"))]),
            "detach" => ("Detach", vec![("PolicyArn", visit.field("what"))]),
            "put-inline" => ("Put", vec![("PolicyName", visit.field("policy")), ("PolicyDocument", &document)]),
            "delete-inline" => ("Delete", vec![("PolicyName", visit.field("what"))]),
            _ => return Err(Code::InvalidArgument.into()),
        };
        params.push(self.param);
        visit.iam(&format!("{verb}{}Policy", self.kind), &params).await.map(drop)
    }
}
