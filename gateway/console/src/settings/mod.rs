//! Bucket settings: an overview of the settings that the user may read, a page for each, and bucket deletion.
//!
//! Saving fails if the configuration changed after its form was opened. The check is not atomic, and quotas lack it.

mod forecast;
mod lifecycle;
mod policy;
mod public_read;
pub(crate) mod quota;
mod replication;
mod storage;
mod summary;
pub(crate) mod table;

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_core::gate::{Pass, admit_by_minio};
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::Params;
use cairn_gateway_protocol::table::RESOURCE_TAGS;
use cairn_gateway_protocol::xml::Element;
use futures::future::join_all;
use http::Method;
use maud::{Markup, html};

use self::summary::Summary;
use self::table::{SETTINGS, Setting, SettingKind};
use super::editor::{self, xml};
use super::exposure::{exposure, exposure_badge};
use super::language::{t, tf};
use super::objects::tabs;
use super::{ConsoleRequest, Done, Page, confirm, form, link, recovery};

pub(crate) async fn show(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let bucket = visit.bucket()?;
    let (title, help, content) = match visit.param("of") {
        "" => return Box::pin(overview(visit, bucket)).await,
        "policy" => (policy::TITLE, policy::HELP, Box::pin(policy::show(visit, bucket)).await?),
        "public" => (public_read::TITLE, public_read::HELP, Box::pin(public_read::show(visit, bucket)).await?),
        "quota" => (quota::TITLE, quota::HELP, Box::pin(quota::show(visit, bucket)).await?),
        "storage" => (storage::TITLE, storage::HELP, Box::pin(storage::show(visit, bucket)).await?),
        name => {
            let setting = Setting::named(name)?;
            (setting.title, setting.help, Box::pin(setting.show(visit, bucket)).await?)
        }
    };
    let content = html! { (tabs(bucket, "", "settings")) h1 { (t(title)) } p.lead { (t(help)) } (content) };
    Ok(Page { title: format!("{} · {bucket}", t(title)), content })
}

pub(crate) async fn act(visit: &ConsoleRequest) -> Result<Done, S3Error> {
    let (bucket, name) = (visit.bucket()?, visit.param("of"));
    if visit.field("do") == "save"
        && !confirm::is_given(visit)
        && let Some(question) = Box::pin(question_before_saving(visit, bucket, name)).await?
    {
        return Ok(question);
    }
    let mut id = String::new();
    match (name, visit.field("do")) {
        (_, "preview") => return Ok(Done::Show(show(visit).await?)),
        ("", "delete") => {
            visit.read(Call::new(Method::DELETE, bucket, "")).await?;
            return Ok(Done::Next(link("buckets", &[("done", "removed")])));
        }
        ("policy", "save") => policy::save(visit, bucket).await?,
        ("public", "save") => Box::pin(public_read::save(visit, bucket)).await?,
        ("quota", "save") => Box::pin(quota::set(visit, bucket, quota::wanted(visit)?)).await?,
        ("storage", "save") => Box::pin(storage::save(visit, bucket)).await?,
        (_, "save") => id = Box::pin(Setting::named(name)?.save(visit, bucket)).await?,
        (_, "remove") if Setting::named(name)?.kept != SettingKind::Permanent => {
            let setting = Setting::named(name)?;
            let stored = setting.stored(visit, bucket, visit.param("id")).await?;
            editor::check_unchanged(visit, &xml(&stored))?;
            visit.read(setting.call(Method::DELETE, bucket, visit.param("id"))).await?;
        }
        _ => return Err(Code::InvalidArgument.into()),
    }
    let done = if visit.field("do") == "save" { "saved" } else { "removed" };
    Ok(Done::Next(link("settings", &[("bucket", bucket), ("of", name), ("id", &id), ("done", done)])))
}

/// Returns a confirmation page if saving the posted form would remove a whole configuration, or expire objects.
async fn question_before_saving(visit: &ConsoleRequest, bucket: &str, name: &str) -> Result<Option<Done>, S3Error> {
    let is_removal = match Setting::named(name) {
        Ok(setting) => {
            let (document, is_filled) = editor::posted(setting.fields, setting.root, &visit.form)?;
            if is_filled && name == "lifecycle" {
                visit.access(setting.call(Method::PUT, bucket, "")).await?;
                let losses = lifecycle::losses(visit, bucket, &document).await?;
                return Ok(
                    losses.map(|losses| confirm::ask(visit, &here(visit), t("Save rules that delete data"), &losses))
                );
            }
            !is_filled && setting.kept == SettingKind::Deletable && setting.is_set(visit, bucket).await?
        }
        Err(_) => {
            name == "policy"
                && visit.field("policy").trim().is_empty()
                && !policy::stored(visit, bucket).await?.is_empty()
        }
    };
    let warning = html! { p { (t("The form is empty, so saving it removes the whole configuration.")) } };
    Ok(is_removal.then(|| confirm::ask(visit, &here(visit), t("Remove permanently"), &warning)))
}

/// Authorizes an admin action, for settings that are not part of the S3 API.
fn admit(visit: &ConsoleRequest, request: &Request, action: &str) -> Result<Pass, S3Error> {
    Ok(admit_by_minio(&visit.gateway, request, &visit.caller, &[action], false)?.0)
}

/// Returns the names of the replication targets that a bucket may use.
fn targets<'a>(visit: &'a ConsoleRequest, bucket: &str) -> Vec<&'a str> {
    visit.gateway.settings().replication.usable_by(bucket)
}

/// Returns the URL of the current page.
fn here(visit: &ConsoleRequest) -> String {
    link("settings", &["bucket", "of", "id"].map(|name| (name, visit.param(name))))
}

/// Renders the submit buttons. Preview comes first, so that the Enter key previews instead of saving.
fn buttons(has_preview: bool) -> Markup {
    html! {
        div.row {
            @if has_preview { button name="do" value="preview" { (t("Preview")) } }
            button.main name="do" value="save" { (t("Save")) }
        }
    }
}

async fn overview(visit: &ConsoleRequest, bucket: &str) -> Result<Page, S3Error> {
    let limits = quota::get(visit, bucket).await.map(|usage| summary::of_quota(usage.unwrap_or_default().quota));
    let exposure = Box::pin(exposure(visit, bucket)).await;
    let mut all = vec![
        (
            "public",
            public_read::TITLE,
            public_read::HELP,
            public_read::is_on(visit, bucket).await.map(|is_on| summary::of_public_read(is_on, exposure)),
        ),
        (
            "policy",
            policy::TITLE,
            policy::HELP,
            policy::stored(visit, bucket).await.map(|text| summary::of_policy(&text)),
        ),
        ("quota", quota::TITLE, quota::HELP, limits),
        ("storage", storage::TITLE, storage::HELP, storage::summary(visit, bucket).await),
    ];
    let reads: Vec<_> = SETTINGS.iter().map(|setting| setting.summary(visit, bucket)).collect();
    for (setting, summary) in SETTINGS.iter().zip(join_all(reads).await) {
        all.push((setting.name, setting.title, setting.help, summary));
    }
    all.retain(|(.., summary)| !summary.as_ref().is_err_and(|error| error.code == Code::AccessDenied));
    if all.is_empty() {
        return Err(Code::AccessDenied.into());
    }
    let outlook = recovery::of_bucket(visit, bucket).await;
    let content = html! {
        (tabs(bucket, "", "settings"))
        h1 { (t("Settings")) }
        div.tiles {
            @for (name, title, help, summary) in all {
                section.card {
                    h2 {
                        a href=(link("settings", &[("bucket", bucket), ("of", name)])) { (t(title)) }
                        @if name == "public" { " " (exposure_badge(exposure)) }
                    }
                    (summary?.render())
                    p.hint { (t(help)) }
                }
            }
        }
        details.card {
            summary { (t("Delete this bucket…")) }
            p { (t("The bucket must be empty, including earlier versions. Its name becomes available to others.")) " " (outlook) }
            (form::post(&here(visit), "", html! { button.bad name="do" value="delete" { (tf("Delete {what}", &[("what", &bucket)])) } }))
        }
    };
    Ok(Page { title: format!("{} · {bucket}", t("Settings")), content })
}

impl Setting {
    fn named(name: &str) -> Result<&'static Self, S3Error> {
        let found = SETTINGS.iter().find(|setting| setting.name == name);
        found.ok_or_else(|| S3Error::with(Code::NoSuchKey, t("Page not found.")))
    }

    fn call(&self, method: Method, bucket: &str, id: &str) -> Call {
        let call = Call::new(method, bucket, "").with(self.name, "");
        if self.kept == SettingKind::ById { call.with("id", id) } else { call }
    }

    /// Returns the stored document, or an empty element if there is none.
    async fn stored(&self, visit: &ConsoleRequest, bucket: &str, id: &str) -> Result<Element, S3Error> {
        if self.kept == SettingKind::ById && id.is_empty() {
            return Ok(Element::default());
        }
        Ok(visit.find(self.call(Method::GET, bucket, id)).await?.unwrap_or_default())
    }

    /// Whether a deletable configuration exists, or ABAC is enabled.
    async fn is_set(&self, visit: &ConsoleRequest, bucket: &str) -> Result<bool, S3Error> {
        let found = visit.find(Call::get(bucket, "").with(self.name, "")).await?.unwrap_or_default();
        Ok(if self.name == "abac" { found.get("Status") == "Enabled" } else { !found.children.is_empty() })
    }

    /// Summarizes the setting for its card in the overview.
    async fn summary(&self, visit: &ConsoleRequest, bucket: &str) -> Result<Summary, S3Error> {
        let found = visit.find(Call::get(bucket, "").with(self.name, "")).await?.unwrap_or_default();
        Ok(summary::of_document(self.name, self.root, &found))
    }

    /// Renders links to all of the bucket's configurations of this kind, of which there are at most 1,000.
    async fn index(&self, visit: &ConsoleRequest, bucket: &str) -> Result<Markup, S3Error> {
        let (mut ids, mut token) = (Vec::new(), String::new());
        loop {
            let list = visit.read(Call::get(bucket, "").with(self.name, "").with("continuation-token", token)).await?;
            ids.extend(list.all(self.root).map(|one| one.get("Id").to_owned()));
            token = list.get("NextContinuationToken").to_owned();
            if token.is_empty() {
                break;
            }
        }
        Ok(html! {
            nav.pills aria-label=(t(self.title)) {
                @for id in ids.iter().map(String::as_str).chain([""]) {
                    a.button href=(link("settings", &[("bucket", bucket), ("of", self.name), ("id", id)])) aria-current=[(id == visit.param("id")).then_some("page")] {
                        @if id.is_empty() { (t("New configuration")) } @else { (id) }
                    }
                }
            }
        })
    }

    async fn show(&self, visit: &ConsoleRequest, bucket: &str) -> Result<Markup, S3Error> {
        let stored = self.stored(visit, bucket, visit.param("id")).await?;
        let nothing = Params::default();
        let draft = if visit.field("do") == "remove" { &nothing } else { &visit.form };
        let is_lifecycle = self.name == "lifecycle";
        let above = if self.kept == SettingKind::ById {
            self.index(visit, bucket).await?
        } else if is_lifecycle && visit.problem.is_none() {
            let is_draft = visit.form.has("seen");
            let document =
                if is_draft { editor::posted(self.fields, self.root, &visit.form)?.0 } else { stored.clone() };
            Box::pin(lifecycle::preview(visit, bucket, &document, is_draft)).await?
        } else {
            html! {}
        };
        let controls = match self.name {
            // Reading the stored rules has authorized the caller for this bucket.
            "replication" => replication::show(self.fields, &stored, &targets(visit, bucket), draft),
            _ => editor::show(self.fields, &stored, draft),
        };
        Ok(html! {
            (above)
            (form::post(&here(visit), "card", html! { (controls) (buttons(is_lifecycle)) }))
            @if self.kept != SettingKind::Permanent && !stored.children.is_empty() {
                details.card {
                    summary { (t("Remove this configuration…")) }
                    (form::post(&here(visit), "", html! { (editor::seen(draft, &xml(&stored))) button.bad name="do" value="remove" { (t("Remove permanently")) } }))
                }
            }
        })
    }

    /// Stores the posted configuration, and returns its ID if it has one.
    async fn save(&self, visit: &ConsoleRequest, bucket: &str) -> Result<String, S3Error> {
        let (mut document, is_filled) = editor::posted(self.fields, self.root, &visit.form)?;
        let id = document.get("Id").to_owned();
        let id = id.as_str();
        if !["", id].contains(&visit.param("id")) {
            let problem = t("The name cannot be changed. Create a new configuration and remove this one.");
            return Err(S3Error::with(Code::InvalidArgument, problem));
        }
        let stored = self.stored(visit, bucket, id).await?;
        if id == visit.param("id") || !stored.children.is_empty() {
            editor::check_unchanged(visit, &xml(&stored))?;
        }
        if self.name == "replication" && !visit.form.has("xml") {
            replication::from_form(&mut document, &stored, &targets(visit, bucket))?;
        }
        if self.name == "tagging" && Self::named("abac")?.is_set(visit, bucket).await.unwrap_or(false) {
            retag(visit, bucket, &stored, &document).await?;
        } else if !is_filled && self.kept == SettingKind::Deletable {
            visit.read(self.call(Method::DELETE, bucket, id)).await?;
        } else if is_filled || self.kept == SettingKind::ById || !stored.children.is_empty() {
            // An untouched empty form is not saved, because it would suspend versioning, and such a bucket never
            // becomes unversioned again.
            visit.read(self.call(Method::PUT, bucket, id).send(xml(&document))).await?;
        }
        Ok(id.to_owned())
    }
}

/// Applies a tag change with TagResource and UntagResource, the only operations that S3 accepts with ABAC enabled.
async fn retag(visit: &ConsoleRequest, bucket: &str, old: &Element, new: &Element) -> Result<(), S3Error> {
    let [old, new] = [old, new].map(|document| document.find("TagSet").cloned().unwrap_or_default().children);
    let call = |method| Call::new(method, bucket, "").with(RESOURCE_TAGS, "");
    let children: Vec<_> = new.iter().filter(|tag| !old.contains(tag)).cloned().collect();
    if !children.is_empty() {
        let tags = xml(&Element { name: "Tags".to_owned(), children, ..Element::default() });
        visit.read(call(Method::POST).send(format!("<TagResourceRequest>{tags}</TagResourceRequest>"))).await?;
    }
    for tag in &old {
        if new.iter().all(|kept| kept.get("Key") != tag.get("Key")) {
            visit.read(call(Method::DELETE).with("tagKeys", tag.get("Key"))).await?;
        }
    }
    Ok(())
}
