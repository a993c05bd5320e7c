//! Safe access to files in directories that another user can write to.
//!
//! Hooks and the watcher run as root, but the data, the configuration and Sentinel's file are in directories
//! that belong to the server's user. An attacker who controls the server can put anything there: a link or a
//! hard link to a file that only root may read, or a pipe without a writer, on which a reader would hang.
//!
//! The charm therefore never opens a file there by its path alone. Each
//! function of this module walks to the directory with file descriptors, and
//!
//! - follows no link from the first directory on that other users can write to,
//! - requires that a file belongs to the owner of its directory,
//! - never blocks in `open`, and
//! - reads and writes regular files only.
//!
//! `clippy.toml` forbids the plain functions elsewhere. The functions here have
//! the names of those in [`std::fs`] and otherwise behave like them.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io::{self, Write as _};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Component, Path};

use rustix::fs::{AtFlags, CWD, Mode, OFlags};
use rustix::io::Errno;

use crate::limits::{DIRECTORY_DEPTH_MAX, DIRECTORY_ENTRIES_MAX, DIRECTORY_ROUNDS_MAX};

/// Mode of new directories.
const PRIVATE_DIRECTORY: Mode = Mode::RWXU;

/// Flags for a directory that is only passed through. This needs no permission to list it.
const PASS: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// Flags for a file of unknown kind: never block, and never make a terminal the controlling one.
const CAREFUL: OFlags = OFlags::NOFOLLOW
    .union(OFlags::NONBLOCK)
    .union(OFlags::NOCTTY)
    .union(OFlags::CLOEXEC);

/// An open directory on the way to a file.
struct Place {
    directory: OwnedFd,
    /// User id of its owner.
    owner: u32,
    /// Whether users other than root and this one can create names in it.
    exposed: bool,
    /// Whether links are no longer followed: another user may have created them, here or in a parent directory.
    guarded: bool,
}

impl Place {
    fn start(path: &Path) -> io::Result<Self> {
        let start = if path.is_absolute() { "/" } else { "." };
        let directory = rustix::fs::openat(CWD, start, PASS, Mode::empty())?;
        Self::of(directory, false)
    }

    fn of(directory: OwnedFd, guarded: bool) -> io::Result<Self> {
        let found = rustix::fs::fstat(&directory)?;
        let me = rustix::process::geteuid().as_raw();
        let mode = found.st_mode;
        let by_group = mode & 0o020 != 0 && found.st_gid != rustix::process::getegid().as_raw();
        let by_others = by_group || mode & 0o002 != 0;
        let sticky = mode & 0o1000 != 0;
        let foreign = found.st_uid != 0 && found.st_uid != me;
        Ok(Self {
            directory,
            owner: found.st_uid,
            exposed: foreign || by_others,
            // In a sticky directory such as `/tmp` nobody can replace the files of another user.
            guarded: guarded || foreign || (by_others && !sticky),
        })
    }

    fn enter(&self, name: &OsStr) -> io::Result<Self> {
        let flags = if self.guarded || self.exposed {
            PASS.union(OFlags::NOFOLLOW)
        } else {
            PASS
        };
        let next = rustix::fs::openat(&self.directory, name, flags, Mode::empty())?;
        Self::of(next, self.guarded)
    }

    /// Opens the parent directory of `path`, and returns it with the last component of the path.
    fn parent_of(path: impl AsRef<Path>) -> io::Result<(Self, OsString)> {
        let path = path.as_ref();
        let mut place = Self::start(path)?;
        let mut last: Option<OsString> = None;
        for component in path.components() {
            let name = match component {
                Component::RootDir | Component::CurDir | Component::Prefix(_) => continue,
                Component::ParentDir => {
                    if let Some(directory) = last.take() {
                        place = place.enter(&directory)?;
                    }
                    if place.guarded {
                        // Another user may have moved the directory, so `..` may lead somewhere else.
                        return Err(Errno::INVAL.into());
                    }
                    place = place.enter(OsStr::new(".."))?;
                    continue;
                }
                Component::Normal(name) => name,
            };
            if let Some(directory) = last.replace(name.to_owned()) {
                place = place.enter(&directory)?;
            }
        }
        match last {
            Some(name) => Ok((place, name)),
            None => Err(Errno::ISDIR.into()),
        }
    }

    /// Opens the directory `path`.
    fn at(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = path.as_ref();
        match Self::parent_of(path) {
            Ok((place, name)) => place.enter(&name),
            Err(error) if error.kind() == io::ErrorKind::IsADirectory => Self::start(path),
            Err(error) => Err(error),
        }
    }

    /// Opens a file if it is a regular one that belongs to the directory's owner.
    fn open(&self, name: &OsStr, flags: OFlags, mode: Mode) -> io::Result<File> {
        let opened = rustix::fs::openat(&self.directory, name, flags.union(CAREFUL), mode);
        let file = match opened {
            Ok(file) => File::from(file),
            Err(Errno::LOOP) => return Err(unfit("it is a link")),
            // A pipe without a reader, or a socket.
            Err(Errno::NXIO) => return Err(unfit("it is not a file")),
            Err(errno) => return Err(errno.into()),
        };
        let found = file.metadata()?;
        if found.is_dir() {
            return Err(unfit("it is a directory"));
        }
        if !found.is_file() {
            return Err(unfit("it is not a file"));
        }
        self.check_owner(&found)?;
        Ok(file)
    }

    /// Rejects a hard link to a file of another user, which only root could read.
    fn check_owner(&self, found: &Metadata) -> io::Result<()> {
        let root = rustix::process::geteuid().is_root();
        if root && self.exposed && found.uid() != self.owner {
            return Err(unfit(&format!(
                "it belongs to user {}, its directory to user {}",
                found.uid(),
                self.owner
            )));
        }
        Ok(())
    }

    /// Opens a directory entry without following a link. The descriptor can only be inspected.
    fn inspect(&self, name: &OsStr) -> io::Result<File> {
        let flags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);
        let found = rustix::fs::openat(&self.directory, name, flags, Mode::empty())?;
        Ok(File::from(found))
    }
}

/// Returns the error for something else in the place of a regular file.
fn unfit(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_owned())
}

/// Opens a file for reading.
pub(super) fn open(path: impl AsRef<Path>) -> io::Result<File> {
    let (place, name) = Place::parent_of(path)?;
    place.open(&name, OFlags::RDONLY, Mode::empty())
}

/// Opens a file for reading and writing.
pub(super) fn open_to_change(path: impl AsRef<Path>) -> io::Result<File> {
    let (place, name) = Place::parent_of(path)?;
    place.open(&name, OFlags::RDWR, Mode::empty())
}

/// Opens a file for appending. Creates it with mode 0600 if it does not exist.
pub(super) fn open_to_append(path: impl AsRef<Path>) -> io::Result<File> {
    let (place, name) = Place::parent_of(path)?;
    let flags = OFlags::WRONLY.union(OFlags::APPEND).union(OFlags::CREATE);
    place.open(&name, flags, Mode::RUSR | Mode::WUSR)
}

/// Creates a new file with mode 0600.
pub(super) fn create_new(path: impl AsRef<Path>) -> io::Result<File> {
    let (place, name) = Place::parent_of(path)?;
    Ok(create_in(place.directory.as_fd(), &name)?)
}

fn create_in(directory: BorrowedFd<'_>, name: &OsStr) -> Result<File, Errno> {
    let flags = OFlags::RDWR
        .union(OFlags::CREATE)
        .union(OFlags::EXCL)
        .union(CAREFUL);
    rustix::fs::openat(directory, name, flags, Mode::RUSR | Mode::WUSR).map(File::from)
}

/// Returns the metadata of a file, a directory or a link itself.
pub(super) fn metadata(path: impl AsRef<Path>) -> io::Result<Metadata> {
    let (place, name) = Place::parent_of(path)?;
    place.inspect(&name)?.metadata()
}

/// Opens the name of a socket that belongs to its directory's owner. The descriptor can only be inspected.
pub(super) fn socket(path: impl AsRef<Path>) -> io::Result<File> {
    let (place, name) = Place::parent_of(path)?;
    let socket = place.inspect(&name)?;
    let found = socket.metadata()?;
    if !found.file_type().is_socket() {
        return Err(unfit("it is not a socket"));
    }
    place.check_owner(&found).map(|()| socket)
}

/// Returns the metadata of a directory, which may be given by a link.
pub(super) fn directory(path: impl AsRef<Path>) -> io::Result<Metadata> {
    File::from(Place::at(path)?.directory).metadata()
}

/// Lists the names in a directory, sorted.
///
/// # Errors
///
/// Also if there are more than [`DIRECTORY_ENTRIES_MAX`].
pub(super) fn names(path: impl AsRef<Path>) -> io::Result<Vec<OsString>> {
    let place = Place::at(path)?;
    let (mut names, more) = names_in(listable(place.directory.as_fd())?.as_fd())?;
    if more {
        return Err(io::Error::other(format!(
            "there are more than {DIRECTORY_ENTRIES_MAX} files in it"
        )));
    }
    names.sort();
    Ok(names)
}

/// Lists at most [`DIRECTORY_ENTRIES_MAX`] names, and returns whether there are more.
fn names_in(directory: BorrowedFd<'_>) -> io::Result<(Vec<OsString>, bool)> {
    let mut names = Vec::new();
    for entry in rustix::fs::Dir::read_from(directory)? {
        let name = OsString::from_vec(entry?.file_name().to_bytes().to_vec());
        if name == "." || name == ".." {
            continue;
        }
        if names.len() == DIRECTORY_ENTRIES_MAX {
            return Ok((names, true));
        }
        names.push(name);
    }
    Ok((names, false))
}

/// Creates a directory with mode 0700.
pub(super) fn create_dir(path: impl AsRef<Path>) -> io::Result<()> {
    let (place, name) = Place::parent_of(path)?;
    Ok(rustix::fs::mkdirat(
        &place.directory,
        &name,
        PRIVATE_DIRECTORY,
    )?)
}

/// Creates a directory and its missing parents.
pub(super) fn create_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    let path = path.as_ref();
    match directory(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        found => return found.map(drop),
    }
    if let Some(parent) = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
    {
        create_dir_all(parent)?;
    }
    match create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => directory(path).map(drop),
        made => made,
    }
}

/// Changes the permission bits of a directory with `wanted`.
pub(super) fn change_mode(
    path: impl AsRef<Path>,
    wanted: impl FnOnce(u32) -> u32,
) -> io::Result<()> {
    let place = Place::at(path)?;
    let mode = rustix::fs::fstat(&place.directory)?.st_mode & 0o7777;
    let wanted = wanted(mode);
    if wanted == mode {
        return Ok(());
    }
    let directory = listable(place.directory.as_fd())?;
    Ok(rustix::fs::fchmod(&directory, Mode::from_raw_mode(wanted))?)
}

/// Opens for reading a directory that was opened with [`PASS`].
fn listable(directory: BorrowedFd<'_>) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY
        .union(OFlags::DIRECTORY)
        .union(OFlags::CLOEXEC);
    rustix::fs::openat(directory, ".", flags, Mode::empty())
}

/// Opens a directory, to sync or lock it.
pub(super) fn open_dir(path: impl AsRef<Path>) -> io::Result<File> {
    Ok(listable(Place::at(path)?.directory.as_fd())?.into())
}

/// Syncs a directory, so that new and renamed files in it survive a power loss.
pub(super) fn sync_dir(path: impl AsRef<Path>) -> io::Result<()> {
    open_dir(path)?.sync_all()
}

/// Creates a hard link to a regular file that belongs to its directory's owner.
pub(super) fn hard_link(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    let (source, old) = Place::parent_of(from)?;
    // While this is open, no other file gets its number.
    let checked = source.inspect(&old)?;
    let found = checked.metadata()?;
    if !found.is_file() {
        return Err(unfit("it is not a file"));
    }
    source.check_owner(&found)?;
    let (target, new) = Place::parent_of(to)?;
    rustix::fs::linkat(
        &source.directory,
        &old,
        &target.directory,
        &new,
        AtFlags::empty(),
    )?;
    // Another user may have replaced the file since it was checked.
    let linked = target.inspect(&new)?.metadata()?;
    if (linked.dev(), linked.ino()) == (found.dev(), found.ino()) {
        return Ok(());
    }
    rustix::fs::unlinkat(&target.directory, &new, AtFlags::empty())?;
    Err(io::Error::other("it was replaced meanwhile"))
}

/// Copies a file and syncs the copy to disk. Replaces an existing file.
pub(super) fn copy(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    let mut source = open(from)?;
    let to = to.as_ref();
    match remove_file(to) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut target = create_new(to)?;
    io::copy(&mut source, &mut target)?;
    target.sync_all()
}

/// Renames a file or directory.
pub(super) fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    let (source, old) = Place::parent_of(from)?;
    let (target, new) = Place::parent_of(to)?;
    Ok(rustix::fs::renameat(
        &source.directory,
        &old,
        &target.directory,
        &new,
    )?)
}

/// Removes a file or a link.
pub(super) fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    let (place, name) = Place::parent_of(path)?;
    Ok(rustix::fs::unlinkat(
        &place.directory,
        &name,
        AtFlags::empty(),
    )?)
}

/// Removes a directory with its content.
pub(super) fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    let (place, name) = Place::parent_of(path)?;
    remove_all_in(place.directory.as_fd(), &name, DIRECTORY_DEPTH_MAX)
}

fn remove_all_in(parent: BorrowedFd<'_>, name: &OsStr, depth: usize) -> io::Result<()> {
    if depth == 0 {
        return Err(io::Error::other("its directories lie too deep"));
    }
    let flags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(CAREFUL);
    let directory = rustix::fs::openat(parent, name, flags, Mode::empty())?;
    // Later rounds remove what exceeded the bound of the first, or was created meanwhile.
    for _ in 0..DIRECTORY_ROUNDS_MAX {
        let (names, more) = names_in(directory.as_fd())?;
        for name in &names {
            match rustix::fs::unlinkat(&directory, name, AtFlags::empty()) {
                Ok(()) | Err(Errno::NOENT) => {}
                Err(Errno::ISDIR | Errno::PERM) => {
                    remove_all_in(directory.as_fd(), name, depth - 1)?;
                }
                Err(errno) => return Err(errno.into()),
            }
        }
        if !more {
            break;
        }
    }
    Ok(rustix::fs::unlinkat(parent, name, AtFlags::REMOVEDIR)?)
}

/// Replaces a file atomically. The new file belongs to `owner` (user and group), if given.
///
/// If there is a directory of this name, it is renamed: the program that reads the file could not start otherwise.
pub(super) fn replace(
    path: &Path,
    bytes: &[u8],
    mode: u32,
    owner: Option<(u32, u32)>,
) -> io::Result<()> {
    let (place, name) = Place::parent_of(path)?;
    let (mut file, fresh) = create_fresh(&place)?;
    let mut write = || -> io::Result<()> {
        file.write_all(bytes)?;
        rustix::fs::fchmod(&file, Mode::from_raw_mode(mode))?;
        if let Some((user, group)) = owner {
            std::os::unix::fs::fchown(&file, Some(user), Some(group))?;
        }
        file.sync_all()?;
        let directory = &place.directory;
        match rustix::fs::renameat(directory, &fresh, directory, &name) {
            Err(Errno::ISDIR) => {
                let mut aside = name.clone();
                aside.push(&fresh);
                rustix::fs::renameat(directory, &name, directory, &aside)?;
                rustix::fs::renameat(directory, &fresh, directory, &name)?;
            }
            renamed => renamed?,
        }
        Ok(rustix::fs::fsync(&listable(directory.as_fd())?)?)
    };
    let written = write();
    if written.is_err() {
        // Fails if the rename succeeded and only the sync failed.
        let _ = rustix::fs::unlinkat(&place.directory, &fresh, AtFlags::empty());
    }
    written
}

/// Creates a file with an unpredictable name.
fn create_fresh(place: &Place) -> io::Result<(File, OsString)> {
    let mut random = [0_u8; 8];
    getrandom::fill(&mut random).map_err(io::Error::other)?;
    let name = OsString::from(format!(".new-{:016x}", u64::from_ne_bytes(random)));
    let file = create_in(place.directory.as_fd(), &name)?;
    Ok((file, name))
}

/// Changes the owner of a directory and its content, unless the directory has
/// this owner already. Returns whether it did.
///
/// The directory itself is changed last, so that an interrupted call is repeated
/// completely. Other file systems mounted below it are skipped, and so are
/// hard-linked files of a third user: such a link could lead to a file outside.
pub(super) fn change_owner(path: impl AsRef<Path>, user: u32, group: u32) -> io::Result<bool> {
    let (place, name) = Place::parent_of(path)?;
    let found = place.inspect(&name)?.metadata()?;
    if !found.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    if (found.uid(), found.gid()) == (user, group) {
        return Ok(false);
    }
    let tree = Tree {
        device: found.dev(),
        before: found.uid(),
        user,
        group,
    };
    tree.change_owner(place.directory.as_fd(), &name, DIRECTORY_DEPTH_MAX)?;
    Ok(true)
}

/// The arguments of [`change_owner`] for the whole tree.
struct Tree {
    device: u64,
    before: u32,
    user: u32,
    group: u32,
}

impl Tree {
    fn change_owner(&self, parent: BorrowedFd<'_>, name: &OsStr, depth: usize) -> io::Result<()> {
        let flags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);
        let entry = match rustix::fs::openat(parent, name, flags, Mode::empty()) {
            Err(Errno::NOENT) => return Ok(()),
            entry => File::from(entry?),
        };
        let found = entry.metadata()?;
        if found.dev() != self.device {
            return Ok(());
        }
        if found.is_dir() {
            if depth == 0 {
                return Err(io::Error::other("its directories lie too deep"));
            }
            let directory = listable(entry.as_fd())?;
            let (names, more) = names_in(directory.as_fd())?;
            if more {
                return Err(io::Error::other("there are too many files in it"));
            }
            for name in &names {
                self.change_owner(directory.as_fd(), name, depth - 1)?;
            }
        } else if self.before != 0
            && found.nlink() > 1
            && ![self.before, self.user].contains(&found.uid())
        {
            tracing::warn!(name = %name.display(), user = found.uid(), "Skipping a hard-linked file of another user");
            return Ok(());
        }
        let (user, group) = (
            rustix::fs::Uid::from_raw(self.user),
            rustix::fs::Gid::from_raw(self.group),
        );
        Ok(rustix::fs::chownat(
            &entry,
            "",
            Some(user),
            Some(group),
            AtFlags::EMPTY_PATH,
        )?)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::os::unix::fs::{PermissionsExt as _, symlink};
    use std::os::unix::net::UnixListener;
    use std::path::PathBuf;

    use super::*;

    /// Creates something under a path.
    type Trap<'a> = &'a dyn Fn(&Path);

    /// Stands for the user that the server runs as.
    const SERVER: u32 = 54_321;

    /// Creates a directory of root's, with one in it that belongs to the server's user, as on a real unit.
    fn place() -> (tempfile::TempDir, PathBuf) {
        assert!(
            rustix::process::geteuid().is_root(),
            "only root has anything to lose here: run this test as root"
        );
        let root = tempfile::tempdir().unwrap();
        let theirs = root.path().join("data");
        std::fs::create_dir(&theirs).unwrap();
        std::fs::write(root.path().join("secret"), "of root").unwrap();
        std::os::unix::fs::chown(&theirs, Some(SERVER), Some(SERVER)).unwrap();
        (root, theirs)
    }

    fn own(path: &Path) {
        std::os::unix::fs::lchown(path, Some(SERVER), Some(SERVER)).unwrap();
    }

    fn owner(path: &Path) -> u32 {
        std::fs::symlink_metadata(path).unwrap().uid()
    }

    #[test]
    fn only_regular_files_of_the_directorys_owner_are_opened_and_opening_never_blocks() {
        let (root, theirs) = place();
        let secret = root.path().join("secret");
        let traps: [(&str, Trap, &str); 7] = [
            (
                "link",
                &|path| symlink(&secret, path).unwrap(),
                "it is a link",
            ),
            (
                "dangling",
                &|path| symlink("/nowhere", path).unwrap(),
                "it is a link",
            ),
            (
                "second-name",
                &|path| std::fs::hard_link(&secret, path).unwrap(),
                "it belongs to user 0",
            ),
            (
                "pipe",
                &|path| {
                    let kind = rustix::fs::FileType::Fifo;
                    rustix::fs::mknodat(CWD, path, kind, Mode::RWXU, 0).unwrap();
                    own(path);
                },
                "it is not a file",
            ),
            (
                "socket",
                &|path| {
                    drop(UnixListener::bind(path).unwrap());
                    own(path);
                },
                "it is not a file",
            ),
            (
                "device",
                &|path| {
                    let kind = rustix::fs::FileType::CharacterDevice;
                    let null = rustix::fs::makedev(1, 3);
                    // Some containers forbid device nodes. A directory takes its place then.
                    if rustix::fs::mknodat(CWD, path, kind, Mode::RWXU, null).is_err() {
                        std::fs::create_dir(path).unwrap();
                    }
                },
                "it is ",
            ),
            (
                "directory",
                &|path| std::fs::create_dir(path).unwrap(),
                "it is a directory",
            ),
        ];
        for (name, lay, expected) in traps {
            let path = theirs.join(name);
            lay(&path);
            for (how, opened) in [
                ("read", open(&path)),
                ("change", open_to_change(&path)),
                ("append", open_to_append(&path)),
            ] {
                let error = opened.unwrap_err();
                // Opening a directory for writing fails earlier, with another error.
                let is_directory = error.kind() == io::ErrorKind::IsADirectory;
                assert!(
                    is_directory || error.to_string().contains(expected),
                    "{how} {name}: {error}"
                );
            }
            assert!(
                copy(&path, root.path().join("copy")).is_err(),
                "{name} was copied"
            );
            // A new file replaces whatever is there, and root's own file stays unchanged.
            replace(&path, b"new", 0o600, Some((SERVER, SERVER))).unwrap();
            assert_eq!(std::fs::read(&path).unwrap(), b"new", "{name}");
            assert_eq!(owner(&path), SERVER, "{name}");
        }
        assert_eq!(std::fs::read(&secret).unwrap(), b"of root");
        assert_eq!(owner(&secret), 0);
    }

    #[test]
    fn links_are_not_followed_below_a_directory_that_others_can_write_to() {
        let (root, theirs) = place();
        let roots = root.path().join("roots");
        std::fs::create_dir(&roots).unwrap();
        std::fs::write(roots.join("file"), "of root").unwrap();
        symlink(&roots, theirs.join("way")).unwrap();
        let through = theirs.join("way/file");
        assert!(open(&through).is_err());
        assert!(names(theirs.join("way")).is_err());
        assert!(metadata(&through).is_err());
        assert!(replace(&through, b"", 0o600, None).is_err());
        assert!(remove_file(&through).is_err());
        assert!(remove_dir_all(theirs.join("way")).is_err());
        assert!(create_dir(theirs.join("way/new")).is_err());
        assert!(hard_link(&through, root.path().join("linked")).is_err());
        assert!(open(theirs.join("way/../data/way")).is_err());
        assert_eq!(std::fs::read(roots.join("file")).unwrap(), b"of root");
        // Links that root created are followed, for instance one to a larger disk.
        symlink(&roots, root.path().join("elsewhere")).unwrap();
        assert!(open(root.path().join("elsewhere/file")).is_ok());
        assert!(open(root.path().join("data/../roots/file")).is_err());
        assert!(open(root.path().join("roots/../roots/file")).is_ok());
    }

    #[test]
    fn changing_the_owner_of_a_directory_skips_hard_links_to_files_of_others() {
        let (root, theirs) = place();
        let log = theirs.join("log");
        std::fs::create_dir(&log).unwrap();
        for name in ["part", "of-root"] {
            std::fs::write(log.join(name), name).unwrap();
        }
        own(&log);
        own(&log.join("part"));
        std::fs::hard_link(root.path().join("secret"), log.join("second")).unwrap();
        symlink(root.path().join("secret"), log.join("link")).unwrap();
        assert!(change_owner(&theirs, SERVER + 1, SERVER + 1).unwrap());
        for (path, expected) in [
            (theirs.clone(), SERVER + 1),
            (log.join("part"), SERVER + 1),
            (log.join("of-root"), SERVER + 1),
            (log.join("link"), SERVER + 1),
            (root.path().join("secret"), 0),
        ] {
            assert_eq!(owner(&path), expected, "{}", path.display());
        }
        assert!(!change_owner(&theirs, SERVER + 1, SERVER + 1).unwrap());
        symlink(&theirs, root.path().join("other")).unwrap();
        assert!(change_owner(root.path().join("other"), 1, 1).is_err());
    }

    #[test]
    fn a_file_that_is_constantly_replaced_never_leads_to_a_file_of_root() {
        let (root, theirs) = place();
        let secret = root.path().join("secret");
        let victim = theirs.join("dump.rdb");
        let stop = std::sync::atomic::AtomicBool::new(false);
        let mut found = BTreeSet::new();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let fresh = theirs.join("fresh");
                while !stop.load(std::sync::atomic::Ordering::Relaxed) {
                    std::fs::write(&fresh, "theirs").unwrap();
                    own(&fresh);
                    std::fs::rename(&fresh, &victim).unwrap();
                    symlink(&secret, &fresh).unwrap();
                    std::fs::rename(&fresh, &victim).unwrap();
                    std::fs::hard_link(&secret, &fresh).unwrap();
                    std::fs::rename(&fresh, &victim).unwrap();
                }
            });
            let target = root.path().join("linked");
            for _ in 0..3_000 {
                let opened = open(&victim);
                found.extend(opened.map(|file| std::io::read_to_string(file).ok()));
                let linked = hard_link(&victim, &target);
                found.extend(linked.map(|()| std::fs::read_to_string(&target).ok()));
                let _ = std::fs::remove_file(&target);
            }
            stop.store(true, std::sync::atomic::Ordering::Relaxed);
        });
        assert_eq!(found, BTreeSet::from([Some("theirs".to_owned())]));
        assert_eq!(owner(&secret), 0);
    }

    #[test]
    fn directories_are_created_and_removed_and_listings_are_bounded() {
        let (root, _) = place();
        let deep = root.path().join("a/b/c");
        create_dir_all(&deep).unwrap();
        create_dir_all(&deep).unwrap();
        let mode = std::fs::metadata(&deep).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        change_mode(&deep, |mode| mode | 0o011).unwrap();
        let mode = std::fs::metadata(&deep).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o711);
        for number in 0..=DIRECTORY_ENTRIES_MAX {
            std::fs::write(deep.join(number.to_string()), "").unwrap();
        }
        assert!(names(&deep).is_err(), "too many");
        std::fs::remove_file(deep.join("0")).unwrap();
        assert_eq!(names(&deep).unwrap().len(), DIRECTORY_ENTRIES_MAX);
        remove_dir_all(root.path().join("a")).unwrap();
        assert!(metadata(root.path().join("a")).is_err());
    }
}
