//! Sets a node's data aside.

use std::fs::{DirBuilder, DirEntry};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::error::ClusterError;

/// Renames a directory to `NAME.WHY-N`, with the lowest free N. For a symlink, it renames and recreates the
/// target, so that the node stays on its disk.
pub fn set_aside(directory: &Path, why: &str) -> Result<(), ClusterError> {
    if !directory.exists() {
        // The link dangles if an earlier attempt stopped between renaming and recreating.
        let Ok(leads_to) = directory.read_link() else { return Ok(()) };
        let target = directory.with_file_name(leads_to);
        return DirBuilder::new().mode(0o700).create(&target).map_err(ClusterError::io("create", &target));
    }
    if directory.is_symlink() {
        let target = directory.canonicalize().map_err(ClusterError::io("follow", directory))?;
        set_aside(&target, why)?;
        return DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&target)
            .map_err(ClusterError::io("create", &target));
    }
    let numbered = |number: u32| {
        let mut name = directory.as_os_str().to_owned();
        name.push(format!(".{why}-{number}"));
        PathBuf::from(name)
    };
    let free = (1..=u32::MAX).map(numbered).find(|path| !path.exists());
    let aside = free.unwrap_or_else(|| numbered(0));
    match std::fs::rename(directory, &aside) {
        // For example, the mount point of a new disk.
        Err(_) if is_blank(directory) => Ok(()),
        Err(error) if error.kind() == ErrorKind::ResourceBusy => {
            Err(ClusterError::MountPoint { path: directory.to_owned() })
        }
        renamed => renamed.map_err(ClusterError::io("set aside", directory)),
    }
}

/// Whether it is as empty as a new file system.
fn is_blank(directory: &Path) -> bool {
    let is_lost_and_found =
        |entry: std::io::Result<DirEntry>| entry.is_ok_and(|entry| entry.file_name() == "lost+found");
    directory.read_dir().is_ok_and(|mut entries| entries.all(is_lost_and_found))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_symlinked_directory_is_recreated_at_its_target() {
        let root = tempfile::tempdir().unwrap();
        let (link, target) = (root.path().join("product-1"), root.path().join("disk/node"));
        std::fs::create_dir_all(target.join("log")).unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        set_aside(&link, "replaced").unwrap();
        assert!(link.is_symlink() && link.read_dir().unwrap().next().is_none());
        assert!(root.path().join("disk/node.replaced-1/log").is_dir());
        std::fs::remove_dir(&target).unwrap();
        set_aside(&link, "replaced").unwrap();
        assert!(link.is_symlink() && target.is_dir(), "an interrupted attempt is completed");
    }

    #[test]
    fn only_a_new_disk_need_not_be_set_aside() {
        let disk = tempfile::tempdir().unwrap();
        std::fs::create_dir(disk.path().join("lost+found")).unwrap();
        assert!(is_blank(disk.path()));
        std::fs::create_dir(disk.path().join("log")).unwrap();
        assert!(!is_blank(disk.path()));
    }

    #[test]
    fn a_directory_is_set_aside_under_a_name_that_is_free() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("customer-1");
        set_aside(&directory, "replaced").unwrap();
        for number in 1..=2 {
            std::fs::create_dir(&directory).unwrap();
            set_aside(&directory, "replaced").unwrap();
            assert!(!directory.exists());
            assert!(root.path().join(format!("customer-1.replaced-{number}")).is_dir());
        }
    }
}
