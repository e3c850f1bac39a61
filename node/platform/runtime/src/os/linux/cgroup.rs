//! Reads the memory limit of this process's control group.
//!
//! The files are described in the kernel's `admin-guide/cgroup-v2.rst` and `admin-guide/cgroup-v1/memory.rst`.

use std::path::{Component, Path};
use std::{fs, io};

/// Returns the lowest limit of the group and its ancestors. `root` is the root of the file system.
pub(super) fn memory_bytes_max(root: &Path) -> io::Result<Option<u64>> {
    let groups = read(&root.join("proc/self/cgroup"))?;
    let mut limits = Vec::new();
    // A mount that this user cannot read must not hide the limit in another one.
    let mut failure = None;
    let mut try_read = |path: &Path| read(path).map_err(|error| failure = Some(error)).unwrap_or_default();
    for mount in read(&root.join("proc/self/mountinfo"))?.lines() {
        let Some((mount_point, group)) = locate(mount, &groups) else { continue };
        let mount_point = root.join(mount_point.trim_start_matches('/'));
        // Version 1 reports the effective limit, also if it is that of an ancestor which the container cannot see.
        let statistics = try_read(&mount_point.join(group).join("memory.stat"));
        limits.extend(
            statistics.lines().find_map(|line| limit(line.strip_prefix("hierarchical_memory_limit ")?)),
        );
        for ancestor in group.ancestors() {
            // Above `memory.high`, the kernel throttles the process so much that peers take it for dead.
            for file in ["memory.max", "memory.high", "memory.limit_in_bytes"] {
                limits.extend(limit(&try_read(&mount_point.join(ancestor).join(file))));
            }
        }
    }
    match failure {
        Some(error) if limits.is_empty() => Err(error),
        _ => Ok(limits.into_iter().min()),
    }
}

/// Returns the mount point in a line of `mountinfo` and the process's group below it, if that group can limit memory.
fn locate<'g>(mount: &str, groups: &'g str) -> Option<(String, &'g Path)> {
    let has = |list: &str, name: &str| list.split(',').any(|listed| listed == name);
    let (mount, file_system) = mount.split_once(" - ")?;
    let controller = match file_system.split(' ').collect::<Vec<_>>()[..] {
        // Its group is listed as `0::PATH`.
        ["cgroup2", ..] => "",
        ["cgroup", _, options] if has(options, "memory") => "memory",
        _ => return None,
    };
    let mut groups = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, group) = groups.find(|(controllers, _)| has(controllers, controller))?;
    let mut paths = mount.split(' ').skip(3).map(|path| path.replace(r"\040", " ").replace(r"\134", r"\"));
    let (mounted_group, mount_point) = (paths.next()?, paths.next()?);
    let group = Path::new(group).strip_prefix(mounted_group).ok()?;
    // A group outside the process's cgroup namespace begins with `..`.
    group.components().all(|part| part != Component::ParentDir).then_some((mount_point, group))
}

/// Without a limit, version 2 has `max`, and version 1 a number near 2^63.
fn limit(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|bytes| *bytes < 1 << 62)
}

/// A missing file is empty: each version has only some, and the root group none.
fn read(path: &Path) -> io::Result<String> {
    match fs::read(path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 23 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";

    fn limit_with(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in
            [("proc/self/cgroup", groups), ("proc/self/mountinfo", mounts)].iter().chain(files)
        {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        memory_bytes_max(root.path()).unwrap()
    }

    #[test]
    fn version_2_has_the_lowest_limit_of_all_ancestors() {
        let files = [
            ("cg/memory.max", "12288\n"),
            ("cg/a/memory.max", "8192\n"),
            ("cg/a/b:c/memory.max", "max\n"),
            ("cg/d/memory.high", "4096\n"),
        ];
        for (group, bytes) in
            [("/", Some(12_288)), ("/a/b:c", Some(8_192)), ("/d", Some(4_096)), ("/../e", None)]
        {
            assert_eq!(limit_with(&format!("0::{group}\n"), V2, &files), bytes, "{group}");
        }
        assert_eq!(limit_with("0::/\n", V2, &[("cg/memory.max", "max\n")]), None);
        assert_eq!(memory_bytes_max(tempfile::tempdir().unwrap().path()).unwrap(), None);
    }

    #[test]
    fn unreadable_mount_does_not_hide_the_limit() {
        let mounts = format!("{V2}31 23 0:26 / /closed/cg rw - cgroup2 cgroup2 rw\n");
        let files = [("cg/memory.max", "4096\n"), ("closed", "not a directory")];
        assert_eq!(limit_with("0::/\n", &mounts, &files), Some(4_096));
    }

    #[test]
    fn version_1_is_found_where_a_container_has_only_its_own_group() {
        let groups = "5:cpu,cpuacct:/other\n4:memory:/pod\\x2da/b\n0::/\n";
        let mounts = format!("{V2}40 36 0:36 /pod\\134x2da/b /v1 ro - cgroup cgroup rw,memory\n");
        let unlimited = ("v1/memory.limit_in_bytes", "9223372036854771712\n");
        let inherited = ("v1/memory.stat", "rss 1\nhierarchical_memory_limit 8192\n");
        assert_eq!(limit_with(groups, &mounts, &[("v1/memory.limit_in_bytes", "4096\n")]), Some(4_096));
        assert_eq!(limit_with(groups, &mounts, &[unlimited, inherited]), Some(8_192));
        assert_eq!(limit_with(groups, &mounts, &[unlimited]), None);
    }
}
