use super::*;
use crate::operation::RequestedVersion;
use crate::table::OPERATION_TABLE;

#[test]
fn a_row_uses_only_keys_that_its_action_has_and_defers_only_those() {
    for row in OPERATION_TABLE.iter().filter(|row| row.is_implemented()) {
        let action = row.required_actions(&RequestedVersion::Current)[0];
        assert!(ConditionKeySet::for_action(action).contains(row.keys), "{:?}", row.operation);
        assert!(row.keys.contains(row.deferred), "{:?}", row.operation);
    }
}

#[test]
fn no_prefix_hides_another() {
    for (prefix, set) in KEY_PREFIXES {
        assert_eq!(ConditionKeySet::for_key(prefix), *set, "{prefix}");
    }
}

#[test]
fn other_services_have_their_own_tags_and_no_key_of_s3() {
    assert!(action_has_key("iam:TagUser", "aws:requesttag/team") && action_has_key("kms:Decrypt", "aws:sourceip"));
    assert!(!action_has_key("iam:CreateUser", "s3:prefix") && !action_has_key("kms:Decrypt", "s3:versionid"));
}
