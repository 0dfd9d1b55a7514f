//! Admin routes for users, their permissions and access keys, IAM groups and policies.

mod checks;
mod declared;
mod editor;
mod groups;
mod keys;
mod policies;
mod users;
mod views;

use cairn_gateway_admin_types::routes::ROUTES;
use cairn_gateway_core::routing::Routes;
use cairn_gateway_core::routing::extract::Path;
use cairn_gateway_core::routing::response::Json;
use cairn_gateway_iam::identities::CurrentUsers;

pub(super) use self::checks::check_read;

pub(super) fn routes() -> Routes {
    Routes::default()
        .bind(ROUTES.users, users::list)
        .bind(ROUTES.user, async |CurrentUsers(table), Path([name])| views::user(&table, &name).map(Json))
        .bind(ROUTES.add_user, users::add)
        .bind(ROUTES.declare_user, declared::add_user)
        .bind(ROUTES.add_application, declared::add_application)
        .bind(ROUTES.rename_user, users::rename)
        .bind(ROUTES.switch_user, users::switch)
        .bind(ROUTES.remove_user, users::remove)
        // Access keys
        .bind(ROUTES.key, async |CurrentUsers(table), Path([key])| views::key(&table, &key).map(Json))
        .bind(ROUTES.add_key, keys::add)
        .bind(ROUTES.declare_key, declared::put_key)
        .bind(ROUTES.verify_key, declared::verify_secret)
        .bind(ROUTES.change_key, keys::change)
        .bind(ROUTES.switch_key, keys::switch)
        .bind(ROUTES.new_secret, keys::new_secret)
        .bind(ROUTES.remove_key, keys::remove)
        // Groups
        .bind(ROUTES.groups, async |CurrentUsers(table)| Json(views::groups(&table)))
        .bind(ROUTES.group, async |CurrentUsers(table), Path([name])| views::group(&table, &name).map(Json))
        .bind(ROUTES.add_group, groups::add)
        .bind(ROUTES.rename_group, groups::rename)
        .bind(ROUTES.switch_group, groups::switch)
        .bind(ROUTES.remove_group, groups::remove)
        .bind(ROUTES.add_member, groups::set_member::<true>)
        .bind(ROUTES.remove_member, groups::set_member::<false>)
        // Policies
        .bind(ROUTES.policies, async |CurrentUsers(table)| Json(views::policies(&table)))
        .bind(ROUTES.policy, async |CurrentUsers(table), Path([name])| views::policy(&table, &name).map(Json))
        .bind(ROUTES.put_policy, policies::put)
        .bind(ROUTES.remove_policy, policies::remove)
        .bind(ROUTES.attach, policies::set_attached::<true>)
        .bind(ROUTES.detach, policies::set_attached::<false>)
        .bind(ROUTES.put_inline, policies::put_inline)
        .bind(ROUTES.remove_inline, policies::remove_inline)
}
