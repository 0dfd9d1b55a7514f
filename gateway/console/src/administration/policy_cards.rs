//! Cards for the attached and inline policies of a user or IAM group.

use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

use super::policies::{EXAMPLE_POLICY, decode_policy_document, posted_policy_text, render_policy_editor};
use super::{
    action_button, delete_button_with_prompt, may_offer_iam_action, member_elements, render_iam_card_unless_denied,
    render_withdrawal_prompt, text_input,
};
use crate::language::t;
use crate::{ConsoleRequest, console_url, form};

pub(super) struct PolicyCardOwner<'a> {
    /// `User` or `Group`, as spelled in the names of IAM actions.
    kind: &'static str,
    param: (&'static str, &'a str),
}

impl<'a> PolicyCardOwner<'a> {
    pub fn for_user(name: &'a str) -> Self {
        Self { kind: "User", param: ("UserName", name) }
    }

    pub fn for_group(name: &'a str) -> Self {
        Self { kind: "Group", param: ("GroupName", name) }
    }

    pub async fn render_policy_cards(&self, request: &ConsoleRequest, page_url: &str) -> Markup {
        let attached = self.render_attached_card(request, page_url).await;
        let inline = self.render_inline_card(request, page_url).await;
        html! { (attached) (inline) }
    }

    async fn render_attached_card(&self, request: &ConsoleRequest, page_url: &str) -> Markup {
        let kind = self.kind;
        let all_policies = request
            .call_iam("ListPolicies", &[("MaxItems", "1000")])
            .await
            .ok()
            .filter(|all_policies| all_policies.child_text("Marker").is_empty());
        let attached = request.call_iam(&format!("ListAttached{kind}Policies"), &[self.param]).await;
        render_iam_card_unless_denied(t("Attached policies"), &attached, |response| {
            html! {
                ul.entries { @for policy in member_elements(response, "AttachedPolicies") { li {
                    a href=(console_url("managed-policy", &[("arn", policy.child_text("PolicyArn"))])) { (policy.child_text("PolicyName")) }
                    @if may_offer_iam_action(request, &format!("Detach{kind}Policy")) { (render_withdrawal_prompt(t("Detach"), &action_button(page_url, "detach", policy.child_text("PolicyArn"), t("Detach")))) }
                } } }
                @if may_offer_iam_action(request, &format!("Attach{kind}Policy")) {
                    (form::render_post_form(page_url, "controls", html! {
                        @if let Some(all_policies) = &all_policies {
                            label { (t("Policy to attach")) select name="arn" required {
                                option value="" { "…" }
                                @for policy in member_elements(all_policies, "Policies") { option value=(policy.child_text("Arn")) { (policy.child_text("PolicyName")) } }
                            } }
                        } @else { (text_input(request, t("Policy ARN"), "arn")) }
                        button name="do" value="attach" { (t("Attach")) }
                    }))
                }
            }
        })
    }

    /// Renders the inline policies. Only the one named by the `inline` query parameter is shown in full.
    async fn render_inline_card(&self, request: &ConsoleRequest, page_url: &str) -> Markup {
        let kind = self.kind;
        let open_name = request.query_param_or_empty("inline");
        let names = request.call_iam(&format!("List{kind}Policies"), &[self.param]).await;
        let policy_url =
            |name: &str| format!("{page_url}&inline={}", cairn_gateway_protocol::auth::sign::uri_encode(name));
        let may_put = may_offer_iam_action(request, &format!("Put{kind}Policy"));
        let save = html! { @if may_put { button.main name="do" value="put-inline" { (t("Save")) } } };
        let list = render_iam_card_unless_denied(t("Inline policies"), &names, |response| {
            html! {
                ul.entries { @for name in member_elements(response, "PolicyNames") { li {
                    a href={ (policy_url(&name.text)) "#inline" } { (name.text) }
                    @if may_offer_iam_action(request, &format!("Delete{kind}Policy")) {
                        (delete_button_with_prompt(page_url, "delete-inline", &name.text, t("Delete…"), t("The policy document is deleted permanently.")))
                    }
                } } }
                @if may_put && open_name.is_empty() {
                    details.confirm open[request.form_field_or_empty("do") == "put-inline"] {
                        summary.button { (t("New inline policy")) }
                        (form::render_post_form(page_url, "", html! { (text_input(request, t("Name"), "policy")) (render_policy_editor(request, EXAMPLE_POLICY, true)) (save) }))
                    }
                }
            }
        });
        if open_name.is_empty() {
            return list;
        }
        let policy = request.call_iam(&format!("Get{kind}Policy"), &[self.param, ("PolicyName", open_name)]).await;
        html! {
            (list)
            div id="inline" { (render_iam_card_unless_denied(open_name, &policy, |response| form::render_post_form(&policy_url(open_name), "", html! {
                (form::hidden_input("policy", open_name)) (render_policy_editor(request, &decode_policy_document(response.child_text("PolicyDocument")), may_put)) (save)
            }))) }
        }
    }

    /// Refuses a new inline policy whose name is taken, because IAM would replace the existing one.
    async fn check_inline_policy_name_is_free(&self, request: &ConsoleRequest) -> Result<(), S3Error> {
        let names =
            request.call_iam(&format!("List{}Policies", self.kind), &[self.param, ("MaxItems", "1000")]).await?;
        if member_elements(&names, "PolicyNames")
            .iter()
            .any(|name| name.text.eq_ignore_ascii_case(request.form_field_or_empty("policy")))
        {
            let message =
                t("An inline policy with this name already exists. Open it to change it, or choose another name.");
            return Err(S3Error::with_message(Code::InvalidArgument, message));
        }
        Ok(())
    }

    pub async fn apply_policy_action(&self, request: &ConsoleRequest) -> Result<(), S3Error> {
        if request.form_field_or_empty("do") == "put-inline" && request.query_param_or_empty("inline").is_empty() {
            Box::pin(self.check_inline_policy_name_is_free(request)).await?;
        }
        let document = posted_policy_text(request);
        let (verb, mut params) = match request.form_field_or_empty("do") {
            "attach" => ("Attach", vec![("PolicyArn", request.form_field_or_empty("arn"))]),
            "detach" => ("Detach", vec![("PolicyArn", request.form_field_or_empty("what"))]),
            "put-inline" => {
                ("Put", vec![("PolicyName", request.form_field_or_empty("policy")), ("PolicyDocument", &document)])
            }
            "delete-inline" => ("Delete", vec![("PolicyName", request.form_field_or_empty("what"))]),
            _ => return Err(Code::InvalidArgument.into()),
        };
        params.push(self.param);
        request.call_iam(&format!("{verb}{}Policy", self.kind), &params).await.map(drop)
    }
}
