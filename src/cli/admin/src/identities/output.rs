//! Renders users, groups, policies and access keys as text.

use std::time::SystemTime;

use cairn_gateway_admin_types::client_settings::ClientSettings;
use cairn_gateway_admin_types::identities::{
    AccessKeyDetails, CreatedKey, CreatedUser, GroupDetails, GroupList, IdentityPermissions, PolicyList, SecretKeyText,
    UserDetails, UserList, UserSummary,
};
use cairn_gateway_policy::bucket_scope::BucketScope;

pub fn render_created_user(user: &CreatedUser) -> String {
    let buckets = match user.own_buckets {
        Some(false) => "This user can create buckets only if a policy allows it.\n",
        // A server that does not report it has no way to turn it off.
        None => "This user can create buckets and fill them, even with a read-only policy.\n",
        Some(true) => {
            "This user can create buckets and fill them, even with a read-only policy. To prevent that, create users\n\
             with --no-own-buckets, or run `cairn config set own-buckets off`.\n"
        }
    };
    format!("User id     {}\nName        {}\n", user.user_id, user.display_name)
        + &render_secret(&user.keys.access_key, &user.keys.secret_key)
        + "\n"
        + buckets
}

pub fn render_application(
    name: &str,
    scope: &BucketScope,
    folder: Option<&str>,
    created: &CreatedKey,
    settings: &ClientSettings<'_>,
) -> String {
    let access = if scope.may_write { "read, write and delete" } else { "read only" };
    format!("User        {name}\nBuckets     {} ({access})\n", scope.bucket_list_text())
        + &folder.map(|folder| format!("Folder      {folder}\n")).unwrap_or_default()
        + &format!("Endpoint    {}\nRegion      {}\n", settings.endpoint, settings.region)
        + &render_secret(&created.key.access_key, &created.secret_key)
        + &settings
            .setup_commands_within(folder)
            .map(|(client, commands)| format!("\n# {client}\n{commands}\n"))
            .concat()
}

pub fn render_secret(access_key: &str, SecretKeyText(secret_key): &SecretKeyText) -> String {
    format!("Access key  {access_key}\nSecret key  {secret_key}    (shown only once)\n")
}

pub fn render_users(UserList { users }: &UserList) -> String {
    let row = |id: &str, key: &str, name: &str| format!("{id:<34}{key:<24}{name}\n");
    let rows = users.iter().map(|user| row(&user.user_id, first_access_key(user).unwrap_or("-"), &user.display_name));
    row("USER ID", "ACCESS KEY", "NAME") + &rows.collect::<String>()
}

pub fn render_user(details: &UserDetails) -> String {
    let UserDetails { user, permissions, groups, .. } = details;
    let path = &permissions.path;
    let state = state_label(permissions.disabled);
    let groups = join_names(groups);
    let first = first_access_key(user).map(|key| format!("{key:<24}(first access key)\n")).unwrap_or_default();
    format!("User      {}\nPath      {path}\nUser id   {}\nState     {state}\n", user.name, user.user_id)
        + &format!("Groups    {groups}\n{}\n{first}{}", render_attached_policies(permissions), render_keys(details))
}

/// Returns the access key that a user was created with. The placeholder for none contains spaces, as no real key does.
pub fn first_access_key(user: &UserSummary) -> Option<&str> {
    Some(user.access_key.as_str()).filter(|key| !key.contains(' '))
}

pub fn render_keys(UserDetails { keys, permissions, .. }: &UserDetails) -> String {
    let row = |[key, state, expires, policy, description]: [&str; 5]| {
        format!("{key:<24}{state:<10}{expires:<26}{policy:<10}{description}\n")
    };
    let rows = keys.iter().map(|key| {
        let expires = key.expires.as_deref().unwrap_or("never");
        let policy = if key.policy.is_some() { "yes" } else { "no" };
        row([&key.access_key, key_state_label(key), expires, policy, &key.description])
    });
    let note = if permissions.disabled { "The user is disabled, so none of its keys work.\n" } else { "" };
    row(["ACCESS KEY", "STATE", "EXPIRES", "POLICY", "DESCRIPTION"]) + &rows.collect::<String>() + note
}

pub fn render_key(key: &AccessKeyDetails) -> String {
    let rows = [
        ("Access key", key.access_key.as_str()),
        ("User", key.user.as_deref().unwrap_or_default()),
        ("Description", &key.description),
        ("State", key_state_label(key)),
        ("Created", &key.created),
        ("Expires", key.expires.as_deref().unwrap_or("never")),
        (
            "Policy",
            key.policy.as_deref().unwrap_or("none of its own; `cairn user info` shows what its user may do").trim_end(),
        ),
    ];
    rows.map(|(label, value)| format!("{label:<13}{value}\n")).concat()
}

pub fn render_groups(GroupList { groups }: &GroupList) -> String {
    let row = |name: &str, policies: &str, members: &str| format!("{name:<32}{policies:<40}{members}\n");
    let rows = groups
        .iter()
        .map(|group| row(&group.name, &join_names(&group.permissions.policies), &join_names(&group.members)));
    row("GROUP", "POLICIES", "MEMBERS") + &rows.collect::<String>()
}

pub fn render_group(GroupDetails { name, members, permissions, .. }: &GroupDetails) -> String {
    let path = &permissions.path;
    let state = state_label(permissions.disabled);
    let members = join_names(members);
    format!(
        "Group     {name}\nPath      {path}\nState     {state}\nMembers   {members}\n{}",
        render_attached_policies(permissions)
    )
}

pub fn render_policies(PolicyList { policies }: &PolicyList) -> String {
    let row = |name: &str, updated: &str| format!("{name:<40}{updated}\n");
    let rows = policies.iter().map(|policy| row(&policy.name, policy.updated.as_deref().unwrap_or("built in")));
    row("POLICY", "UPDATED") + &rows.collect::<String>()
}

fn render_attached_policies(IdentityPermissions { policies, inline, .. }: &IdentityPermissions) -> String {
    let inline = inline.iter().map(|(name, policy)| format!("Inline policy {name}:\n{}\n", policy.trim_end()));
    format!("Policies  {}\n", join_names(policies)) + &inline.collect::<String>()
}

pub fn is_expired(key: &AccessKeyDetails) -> bool {
    key.expires
        .as_deref()
        .is_some_and(|time| humantime::parse_rfc3339(time).is_ok_and(|time| time <= SystemTime::now()))
}

fn key_state_label(key: &AccessKeyDetails) -> &'static str {
    if !key.disabled && is_expired(key) { "expired" } else { state_label(key.disabled) }
}

fn state_label(is_disabled: bool) -> &'static str {
    if is_disabled { "disabled" } else { "enabled" }
}

pub fn join_names(names: &[String]) -> String {
    if names.is_empty() { "-".to_owned() } else { names.join(", ") }
}
