//! Admin routes for users, their permissions and access keys, IAM groups and policies.

mod authorization;
mod declared;
mod editor;
mod groups;
mod keys;
mod policies;
mod users;
mod views;

use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_core::routing::RouterBuilder;
use cairn_gateway_core::routing::extract::PathParams;
use cairn_gateway_core::routing::response::SortedJson;
use cairn_gateway_iam::identities::CurrentUsers;

pub(super) use self::authorization::authorize_read_and_take_permit;

pub(super) fn routes() -> RouterBuilder {
    RouterBuilder::default()
        .bind(ROUTES.users, users::list_users)
        .bind(ROUTES.user, async |CurrentUsers(table), PathParams([name])| {
            views::describe_user(&table, &name).map(SortedJson)
        })
        .bind(ROUTES.add_user, users::add_user)
        .bind(ROUTES.declare_user, declared::declare_user)
        .bind(ROUTES.add_application, declared::add_application)
        .bind(ROUTES.rename_user, users::rename_user)
        .bind(ROUTES.switch_user, users::enable_or_disable_user)
        .bind(ROUTES.remove_user, users::remove_user)
        // Access keys
        .bind(ROUTES.key, async |CurrentUsers(table), PathParams([key])| {
            views::describe_key(&table, &key).map(SortedJson)
        })
        .bind(ROUTES.add_key, keys::add_key)
        .bind(ROUTES.declare_key, declared::add_key_or_set_its_secret)
        .bind(ROUTES.verify_key, declared::verify_secret)
        .bind(ROUTES.change_key, keys::update_key)
        .bind(ROUTES.switch_key, keys::enable_or_disable_key)
        .bind(ROUTES.new_secret, keys::regenerate_secret)
        .bind(ROUTES.remove_key, keys::remove_key)
        // Groups
        .bind(ROUTES.groups, async |CurrentUsers(table)| SortedJson(views::list_groups(&table)))
        .bind(ROUTES.group, async |CurrentUsers(table), PathParams([name])| {
            views::describe_group(&table, &name).map(SortedJson)
        })
        .bind(ROUTES.add_group, groups::add_group_if_missing)
        .bind(ROUTES.rename_group, groups::rename_group)
        .bind(ROUTES.switch_group, groups::enable_or_disable_group)
        .bind(ROUTES.remove_group, groups::remove_group)
        .bind(ROUTES.add_member, groups::set_member::<true>)
        .bind(ROUTES.remove_member, groups::set_member::<false>)
        // Policies
        .bind(ROUTES.policies, async |CurrentUsers(table)| SortedJson(views::list_policies(&table)))
        .bind(ROUTES.policy, async |CurrentUsers(table), PathParams([name])| {
            views::describe_policy(&table, &name).map(SortedJson)
        })
        .bind(ROUTES.put_policy, policies::put_policy)
        .bind(ROUTES.remove_policy, policies::remove_policy)
        .bind(ROUTES.attach, policies::set_attached::<true>)
        .bind(ROUTES.detach, policies::set_attached::<false>)
        .bind(ROUTES.put_inline, policies::put_inline)
        .bind(ROUTES.remove_inline, policies::remove_inline)
}
