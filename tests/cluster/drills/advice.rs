//! An operator who does what the status says, and knows only which of the disks are destroyed.

use serde_json::Value;

use super::site::{Site, State};

/// Takes the steps that `status` advises. Returns whether there were any.
pub async fn follow(site: &mut Site, status: &Value) -> bool {
    let list = |field: &str| status[field].as_array().cloned().unwrap_or_default();
    let mut has_acted = false;
    let mut wants_disk =
        list("warnings").iter().filter_map(Value::as_str).any(|text| text.contains("Add or undrain a disk"));
    wants_disk |= status["tolerance"]["shortfall"].as_str().is_some_and(|text| text.contains(": add "));
    for problem in list("problems") {
        let [cause, action] = ["cause", "action"].map(|field| problem[field].as_str().unwrap_or_default());
        let names = |number: &usize| {
            let member = &site.members[*number];
            member.state != State::Removed && (cause.contains(&member.node_id) || cause.contains(&member.disk_id))
        };
        let named: Vec<usize> = (0..site.members.len()).filter(names).collect();
        let command = action.split('`').nth(1).and_then(|command| command.strip_prefix("cairn "));
        let command: Vec<&str> = command.unwrap_or_default().split(' ').collect();
        wants_disk |= action.starts_with("Add a disk.") || action.starts_with("Add a node");
        let wants_space = action.to_lowercase().contains("free space on") || problem["kind"] == "disk-full";
        for number in named {
            match (site.members[number].state, &command[..]) {
                (State::Stopped, _) if action.starts_with("Start it") => site.restart(number),
                (State::Running, _) if wants_space => site.members[number].free_space(),
                (State::Destroyed, [_, "remove", _, "--force"]) | (State::Running, [_, "remove", _]) => {
                    match site.cluster.command(&command).await {
                        Ok(_) => site.stop(number, State::Removed),
                        Err(refusal) => println!("  refused: {}", refusal.trim()),
                    }
                }
                _ => continue,
            }
            has_acted = true;
        }
        if command == ["fsck", "--repair"] {
            site.cluster.run(&command).await;
        }
    }
    let has_joined = site.in_state(State::Running).into_iter().all(|number| {
        list("disks").iter().any(|disk| disk["id"] == site.members[number].disk_id && disk["up"] == true)
    });
    if wants_disk && has_joined && !has_acted {
        site.add().await.expect("a file system is mounted");
        return true;
    }
    has_acted
}
