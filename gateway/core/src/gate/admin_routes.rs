//! The `admin:` action of each route of Cairn's admin API.

use http::Method;

use crate::request::GatewayRequest;

/// Returns the `admin:` action that a request below `/_cairn/` needs.
///
/// `None` means that only root may make the request. That applies to removing a node or a disk, overriding a safety
/// check with `force`, rotating the master key, finishing an upgrade, collecting garbage early, injecting faults, and
/// any route that is not listed here.
///
/// An action has MinIO's name if MinIO has the same operation.
pub fn required_admin_action(request: &GatewayRequest) -> Option<&'static str> {
    action_for_route(&request.method, &request.key).filter(|_| !request.query.has("force"))
}

fn action_for_route(method: &Method, path: &str) -> Option<&'static str> {
    if path == "metrics" {
        return Some("admin:Prometheus");
    }
    let (kind, rest) = split_admin_path(path)?;
    Some(match (method.as_str(), kind, &rest[..]) {
        ("GET", "status" | "upgrade" | "clock" | "config" | "gc" | "scrub" | "replication" | "backup", [""]) => {
            "admin:ServerInfo"
        }
        ("POST", "nodes" | "disks", [_, "drain" | "undrain"]) => "admin:Decommission",
        ("POST", "config", [_]) | ("POST", "metadata-groups", [_, "pin" | "unpin"]) => "admin:ConfigUpdate",
        ("POST", "clock", ["reset"]) => "admin:ResetClock",
        ("POST", "gc", ["groups" | "disks"]) => "admin:CollectGarbage",
        ("POST", "scrub", ["start"]) | ("POST", "fsck", _) => "admin:Heal",
        ("POST", "replication", ["verify", _]) => "admin:ReplicationDiff",
        ("POST", "replication", ["resync", _]) => "admin:ResyncReplication",
        ("GET", "trace", [""]) => "admin:ServerTrace",
        ("GET", "explain", [""]) => "admin:InspectData",
        ("GET", "access", [""]) => "admin:ExplainAccess",
        ("GET", "quota", _) => "admin:GetBucketQuota",
        ("POST" | "DELETE", "quota", _) => "admin:SetBucketQuota",
        ("GET", "storage-rules", _) => "admin:GetStorageRules",
        ("PUT", "storage-rules", _) => "admin:SetStorageRules",
        ("GET", "user-quota", _) => "admin:GetUserQuota",
        ("POST" | "DELETE", "user-quota", _) => "admin:SetUserQuota",

        ("GET", "users", [""]) => "admin:ListUsers",
        ("POST", "users", [""]) => "admin:CreateUser",
        ("GET", "users", [_]) => "admin:GetUser",
        ("PATCH", "users", [_]) => "admin:UpdateUser",
        ("DELETE", "users", [_]) => "admin:DeleteUser",
        ("POST", "users", [_, "enable" | "disable"]) => "admin:EnableUser",

        ("POST", "users", [_, "keys"]) => "admin:CreateServiceAccount",
        ("GET", "keys", [_]) => "admin:ListServiceAccounts",
        ("PATCH", "keys", [_]) | ("POST", "keys", [_, "enable" | "disable" | "secret"]) => "admin:UpdateServiceAccount",
        ("DELETE", "keys", [_]) => "admin:RemoveServiceAccount",

        ("GET", "groups", [""]) => "admin:ListGroups",
        ("GET", "groups", [_]) => "admin:GetGroup",
        ("PATCH", "groups", [_]) => "admin:UpdateGroup",
        ("PUT" | "DELETE", "groups", [_] | [_, "members", _]) => "admin:AddUserToGroup",
        ("POST", "groups", [_, "enable" | "disable"]) => "admin:EnableGroup",

        ("GET", "policies", [""]) => "admin:ListUserPolicies",
        ("GET", "policies", [_]) => "admin:GetPolicy",
        ("PUT", "policies", [_]) => "admin:CreatePolicy",
        ("DELETE", "policies", [_]) => "admin:DeletePolicy",
        ("PUT" | "DELETE", "users" | "groups", [_, "policies" | "inline", _]) => "admin:AttachUserOrGroupPolicy",
        _ => return None,
    })
}

/// Splits a path below `admin/v1/` into its first segment and the remaining ones, as the handlers do.
pub fn split_admin_path(path: &str) -> Option<(&str, Vec<&str>)> {
    let path = path.strip_prefix("admin/v1/")?;
    let (kind, rest) = path.split_once('/').unwrap_or((path, ""));
    Some((kind, rest.split('/').collect()))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn action_for(route: &str) -> Option<&'static str> {
        let (method, path) = route.split_once(' ').unwrap();
        action_for_route(&method.parse().unwrap(), &format!("admin/v1/{path}"))
    }

    #[test]
    fn irreversible_and_unknown_routes_have_no_action() {
        for route in [
            "POST nodes/1/remove",
            "POST disks/1/remove",
            "POST nodes/1/remove/drain",
            "POST keys/rotate",
            "POST upgrade/finish",
            "GET faults",
            "POST faults",
            "DELETE faults/1",
            "GET unknown",
            "HEAD status",
        ] {
            assert_eq!(action_for(route), None, "{route}");
        }
    }

    #[test]
    fn each_route_needs_the_action_that_the_table_of_routes_documents() {
        for route in cairn_gateway_admin_types::routes::ALL {
            for path in route.paths() {
                assert_eq!(
                    action_for_route(&route.method.parse().unwrap(), &path).unwrap_or_default(),
                    route.action,
                    "{path}"
                );
            }
        }
    }

    #[test]
    fn a_route_is_split_as_its_handler_splits_it() {
        assert_eq!([action_for("GET users"), action_for("GET users/")], [Some("admin:ListUsers"); 2]);
        assert_eq!(action_for("GET users/keys"), Some("admin:GetUser"));
        assert_eq!(action_for("POST keys/rotate/secret"), Some("admin:UpdateServiceAccount"));
        assert_eq!(action_for("GET upgrade"), action_for("GET status"));
    }
}
