//! An operator who does what the status says, and knows only which of the disks are destroyed.

use serde_json::Value;

use super::site::{DrillNodeState, DrillSite};

/// Takes the steps that `status` advises. Returns whether there were any.
pub async fn follow_status_advice(site: &mut DrillSite, status: &Value) -> bool {
    let list = |field: &str| status[field].as_array().cloned().unwrap_or_default();
    let mut has_acted = false;
    let mut needs_disk =
        list("warnings").iter().filter_map(Value::as_str).any(|text| text.contains("Add or undrain a disk"));
    needs_disk |= status["tolerance"]["shortfall"].as_str().is_some_and(|text| text.contains(": add "));
    for problem in list("problems") {
        let [cause, action] = ["cause", "action"].map(|field| problem[field].as_str().unwrap_or_default());
        let is_named = |number: &usize| {
            let member = &site.members[*number];
            member.state != DrillNodeState::Removed
                && (cause.contains(&member.node_id) || cause.contains(&member.disk_id))
        };
        let named_members: Vec<usize> = (0..site.members.len()).filter(is_named).collect();
        let command = action.split('`').nth(1).and_then(|command| command.strip_prefix("cairn "));
        let command: Vec<&str> = command.unwrap_or_default().split(' ').collect();
        needs_disk |= action.starts_with("Add a disk.") || action.starts_with("Add a node");
        let needs_space = action.to_lowercase().contains("free space on") || problem["kind"] == "disk-full";
        for number in named_members {
            match (site.members[number].state, &command[..]) {
                (DrillNodeState::Stopped, _) if action.starts_with("Start it") => site.restart_node(number),
                (DrillNodeState::Running, _) if needs_space => site.members[number].remove_filler(),
                (DrillNodeState::Destroyed, [_, "remove", _, "--force"])
                | (DrillNodeState::Running, [_, "remove", _]) => match site.cluster.try_cli(&command).await {
                    Ok(_) => site.stop_node(number, DrillNodeState::Removed),
                    Err(refusal) => println!("  refused: {}", refusal.trim()),
                },
                _ => continue,
            }
            has_acted = true;
        }
        if command == ["fsck", "--repair"] {
            site.cluster.run_cli(&command).await;
        }
    }
    let has_joined = site.members_in_state(DrillNodeState::Running).into_iter().all(|number| {
        list("disks").iter().any(|disk| disk["id"] == site.members[number].disk_id && disk["up"] == true)
    });
    if needs_disk && has_joined && !has_acted {
        site.add_node().await.expect("a file system is mounted");
        return true;
    }
    has_acted
}
