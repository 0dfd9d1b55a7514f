//! Reads the machine's RAM, the cgroup's memory limit and the resident size from the kernel. Sizes are in bytes.

use std::path::Path;

use cairn_storage::text_file;

use super::plan::DefaultMemoryBudget;

/// Without a cgroup limit, other processes probably share the machine. Caches are then sized for a budget of this many
/// bytes or a quarter of the RAM, whichever is more.
const SMALL_CACHE_BASIS: usize = 4 << 30;
/// The default budget if `/proc` is not mounted.
const FALLBACK_BUDGET: usize = 2 << 30;

pub struct HostMemory {
    ram: Option<usize>,
    /// The cgroup's limit, if it is below the RAM. Version 1 reports no limit as a huge number.
    cgroup_limit: Option<usize>,
}

impl HostMemory {
    pub fn detect() -> Self {
        Self::from_files(&read_file)
    }

    fn from_files(read: &dyn Fn(&Path) -> Option<String>) -> Self {
        let ram = read(Path::new("/proc/meminfo")).and_then(|text| parse_kb_field(&text, "MemTotal:"));
        Self { ram, cgroup_limit: read_cgroup_limit(read).filter(|limit| *limit < ram.unwrap_or(1 << 60)) }
    }

    pub fn cgroup_limit_or_ram(&self) -> Option<usize> {
        self.cgroup_limit.or(self.ram)
    }

    /// Leaves memory for the page cache and socket buffers, which a cgroup is charged for too.
    pub fn default_budget(&self) -> DefaultMemoryBudget {
        match (self.cgroup_limit, self.ram) {
            (Some(limit), _) => DefaultMemoryBudget::uniform(limit / 4 * 3),
            (None, Some(ram)) => {
                DefaultMemoryBudget { total: ram / 2, cache_basis: (ram / 2).min(SMALL_CACHE_BASIS).max(ram / 4) }
            }
            (None, None) => DefaultMemoryBudget::uniform(FALLBACK_BUDGET),
        }
    }
}

pub fn resident_bytes() -> Option<usize> {
    parse_kb_field(&read_file(Path::new("/proc/self/status"))?, "VmRSS:")
}

fn read_file(path: &Path) -> Option<String> {
    text_file::read(path).ok().map(|text| text.to_string())
}

/// Parses a line such as `MemTotal: 1024 kB`.
fn parse_kb_field(text: &str, name: &str) -> Option<usize> {
    text.split_once(name)?.1.split_whitespace().next()?.parse::<usize>().ok()?.checked_mul(1024)
}

/// Returns the lowest limit of the process's cgroup and its visible ancestors; see cgroups(7) and proc_pid_mountinfo(5).
fn read_cgroup_limit(read: &dyn Fn(&Path) -> Option<String>) -> Option<usize> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let mounts = read(Path::new("/proc/self/mountinfo"))?;
    let limit_in = |mount: &str| {
        let (location, file_system) = mount.split_once(" - ")?;
        let (controller, files): (_, &[&str]) = match file_system.split(' ').next()? {
            "cgroup2" => ("", &["memory.max", "memory.high"]),
            "cgroup" => ("memory", &["memory.limit_in_bytes"]),
            _ => return None,
        };
        let mut groups = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let (_, group) = groups.find(|(controllers, _)| controllers.split(',').any(|name| name == controller))?;
        let mut fields = location.split(' ').skip(3);
        let root = fields.next()?;
        let mount_point = Path::new(fields.next()?);
        // A container may have only its own cgroup mounted.
        let group = Path::new(group).strip_prefix(root).unwrap_or(Path::new(""));
        let paths =
            group.ancestors().flat_map(|group| files.iter().map(move |file| mount_point.join(group).join(file)));
        paths.filter_map(|path| read(&path)?.trim().parse::<usize>().ok()).min()
    };
    mounts.lines().filter_map(limit_in).min()
}

#[cfg(test)]
mod tests {
    use cairn_storage::memory::MemoryPart;

    use super::super::{MemorySettings, ProcessRoles};
    use super::*;

    const CGROUP_V2_MOUNT: &str = "30 20 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw";

    fn default_budget_total(groups: &str, mounts: &str, limits: &[(&str, &str)]) -> usize {
        let proc = [
            ("/proc/meminfo", "MemTotal:  1000 kB\n"),
            ("/proc/self/cgroup", groups),
            ("/proc/self/mountinfo", mounts),
        ];
        let files = [&proc, limits].concat();
        let read = |path: &Path| files.iter().find(|file| Path::new(file.0) == path).map(|file| file.1.to_owned());
        HostMemory::from_files(&read).default_budget().total
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_applies() {
        assert_eq!(default_budget_total("0::/", CGROUP_V2_MOUNT, &[("/cg/memory.max", "400\n")]), 300);
        assert_eq!(
            default_budget_total(
                "0::/a/b",
                CGROUP_V2_MOUNT,
                &[("/cg/a/b/memory.max", "max"), ("/cg/a/memory.max", "800")]
            ),
            600
        );
        assert_eq!(
            default_budget_total(
                "0::/a",
                CGROUP_V2_MOUNT,
                &[("/cg/a/memory.max", "800"), ("/cg/a/memory.high", "400")]
            ),
            300
        );
    }

    #[test]
    fn a_version_1_limit_is_found_on_the_host_and_in_a_container() {
        for (root, file) in [("/", "/v1/docker/x/memory.limit_in_bytes"), ("/docker/x", "/v1/memory.limit_in_bytes")] {
            let mounts = format!("{CGROUP_V2_MOUNT}\n40 36 0:36 {root} /v1 rw - cgroup cgroup rw,memory");
            let groups = "5:cpu:/other\n4:memory:/docker/x\n0::/";
            assert_eq!(default_budget_total(groups, &mounts, &[(file, "400")]), 300);
            assert_eq!(default_budget_total(groups, &mounts, &[(file, "9223372036854771712")]), 512_000);
        }
    }

    #[test]
    fn a_large_machine_sizes_transfers_by_half_of_its_ram_and_caches_by_a_quarter() {
        for (serves_s3, disks) in [(true, 3), (true, 0), (false, 12)] {
            let plan = |ram_gib: usize, total| {
                let default = HostMemory { ram: Some(ram_gib << 30), cgroup_limit: None }.default_budget();
                MemorySettings { total, ..MemorySettings::default() }
                    .plan_budget(ProcessRoles { serves_s3, disks, has_peers: true }, default)
                    .unwrap()
            };
            let small = plan(8, None);
            let large = plan(64, None);
            let explicit = plan(64, Some(32 << 30));
            assert_eq!(large.total, explicit.total);
            let quarter = plan(64, Some(16 << 30));
            for part in MemoryPart::ALL {
                match part {
                    MemoryPart::Uploads | MemoryPart::Responses | MemoryPart::PeerChunks => {
                        assert!(large.limit(part) >= 8 * small.limit(part), "{part:?}");
                        // Otherwise, raising `--memory` above the default could shrink the part.
                        assert_eq!(large.limit(part), explicit.limit(part), "{part:?}");
                    }
                    MemoryPart::IdleBuffers => assert_eq!(
                        large.limit(part),
                        large.limit(MemoryPart::Uploads).max(large.limit(MemoryPart::PeerChunks))
                    ),
                    MemoryPart::Connections => assert_eq!(large.limit(part) > small.limit(part), serves_s3),
                    _ => {
                        assert_eq!(plan(16, None).limit(part), small.limit(part), "{part:?}");
                        assert_eq!(large.limit(part), quarter.limit(part), "{part:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn missing_or_malformed_files_leave_a_default() {
        assert_eq!(default_budget_total("nonsense", " - cgroup2", &[]), 512_000);
        assert_eq!(HostMemory::from_files(&|_| None).default_budget().total, FALLBACK_BUDGET);
    }
}
