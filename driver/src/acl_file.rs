//! Keeps the users of a running node up to date with its `aclfile`.
//!
//! A node reads the file again on `ACL LOAD`, on SIGHUP, and when a thread finds that its text has changed. The
//! thread polls, because Kubernetes replaces the files of a Secret without sending a signal. If the new text is
//! invalid, the old users stay in effect.
//!
//! Nobody has told the thread that the file is finished, and the first half of a file is often valid by itself. Two
//! rules keep such a half from taking effect. A text must be the same in two checks. And a text must not drop the line
//! for the user `default`, because that user may do everything without a password unless a line restricts it.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, io, thread};

use quorate::gateway::{Commands, UserFile};

use crate::flags::Usage;
use crate::os::stderr::Stderr;
use crate::os::text;

/// How often the file is checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The users of an ACL file, with the path and the text from which they were read.
pub(crate) struct AclFile {
    path: Option<PathBuf>,
    text: String,
    users: UserFile,
}

impl AclFile {
    /// Reads the file at `path`. If `path` is `None`, the result has no users.
    pub(crate) fn read(path: Option<&Path>, commands: &Commands) -> Result<Self, Usage> {
        let Some(path) = path else {
            return Ok(Self { path: None, text: String::new(), users: UserFile::default() });
        };
        let file = text::read(path).and_then(|text| Self::parse(path, text, commands));
        file.map_err(|why| Usage::flag("aclfile", why))
    }

    fn parse(path: &Path, text: String, commands: &Commands) -> Result<Self, String> {
        // Reject an empty file, because an editor may be in the middle of rewriting it. Accepting it would leave the
        // default user without a password.
        if text.trim().is_empty() {
            return Err(format!("{} is empty; for no users, write a comment (#) into it", path.display()));
        }
        let users =
            UserFile::parse(&text, commands).map_err(|error| format!("{}, {error}", path.display()))?;
        Ok(Self { path: Some(path.into()), text, users })
    }
}

/// Decides what to do about the texts that the periodic checks find in the file.
#[derive(Default)]
struct Watch {
    /// The text whose users are in effect.
    loaded: String,
    /// What the last check has found instead of `loaded`, and how many checks in a row have found the same.
    found: Option<(Result<String, String>, u32)>,
}

impl Watch {
    /// Takes the text that a check has found at `path`, or the reason why it could not be read. Returns the file to
    /// load or the error to log, but only once for each change.
    fn check(
        &mut self,
        path: &Path,
        found: Result<String, String>,
        commands: &Commands,
    ) -> Option<Result<AclFile, String>> {
        let before = self.found.take();
        if found.as_ref() == Ok(&self.loaded) {
            return None;
        }
        let count = before.filter(|(old, _)| *old == found).map_or(1, |(_, count)| count.saturating_add(1));
        self.found = Some((found.clone(), count));
        if count != 2 {
            return None;
        }
        Some(found.and_then(|text| AclFile::parse(path, text, commands)).and_then(|file| {
            if defines_default(&self.loaded) && !defines_default(&file.text) {
                return Err(format!(
                    "{} has lost its line for the user 'default', who might then need no password; add the line again",
                    path.display()
                ));
            }
            Ok(file)
        }))
    }

    /// Returns whether the file has settled on a text that was not loaded.
    fn is_failing(&self) -> bool {
        matches!(self.found, Some((_, 2..)))
    }
}

fn defines_default(text: &str) -> bool {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.filter_map(|line| line.split_whitespace().nth(1)).any(|name| name == "default")
}

/// Receives the path of the file and its users, after each reload.
type Publish = Box<dyn Fn(Option<PathBuf>, UserFile) + Send + Sync>;

/// The reloadable `aclfile` of a running node.
pub(crate) struct AclReloader {
    /// The path of the file, and the state of its checks. The lock is never held during I/O.
    state: Mutex<(Option<PathBuf>, Watch)>,
    publish: Publish,
}

impl fmt::Debug for AclReloader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AclReloader").finish_non_exhaustive()
    }
}

impl AclReloader {
    /// Starts a thread that watches `file`, and returns the users of `file` for the caller to apply. The thread ends
    /// when the reloader is dropped.
    pub(crate) fn start(
        file: AclFile,
        commands: &'static Commands,
        stderr: Stderr,
        publish: Publish,
    ) -> io::Result<(Arc<Self>, UserFile)> {
        let watch = Watch { loaded: file.text, found: None };
        let reloader = Arc::new(Self { state: Mutex::new((file.path, watch)), publish });
        let weak = Arc::downgrade(&reloader);
        thread::Builder::new().name("aclfile".into()).spawn(move || {
            loop {
                thread::sleep(CHECK_INTERVAL);
                let Some(reloader) = weak.upgrade() else { return };
                reloader.check(commands, &stderr);
            }
        })?;
        Ok((reloader, file.users))
    }

    /// Puts the users of `file` into effect, and watches that file from now on.
    pub(crate) fn adopt(&self, file: AclFile) {
        self.adopt_locked(&mut self.state(), file);
    }

    /// Returns whether the file has changed and cannot be loaded.
    pub(crate) fn is_failing(&self) -> bool {
        self.state().1.is_failing()
    }

    /// Publishes while the lock is held, so that the users in effect are always those of the recorded text.
    fn adopt_locked(&self, state: &mut (Option<PathBuf>, Watch), file: AclFile) {
        *state = (file.path.clone(), Watch { loaded: file.text, found: None });
        (self.publish)(file.path, file.users);
    }

    fn check(&self, commands: &Commands, stderr: &Stderr) {
        let Some(path) = self.state().0.clone() else { return };
        // A pipe, as in `--aclfile <(command)`, can be read only once.
        if path.metadata().is_ok_and(|it| !it.is_file() && !it.is_dir()) {
            return;
        }
        let found = text::read(&path);
        let mut state = self.state();
        if state.0.as_ref() != Some(&path) {
            return;
        }
        match state.1.check(&path, found, commands) {
            Some(Ok(file)) => {
                stderr.audit("audit: the aclfile has changed, and its users were reloaded");
                self.adopt_locked(&mut state, file);
            }
            Some(Err(why)) => stderr.error(format_args!("not reloaded, the old users stay: {why}")),
            None => {}
        }
    }

    fn state(&self) -> MutexGuard<'_, (Option<PathBuf>, Watch)> {
        // Ignore mutex poisoning: after a panic, the next checks at worst load the file once more.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "user a on >p\nuser default off";

    /// Shows `texts` to the checks of a node that has loaded `OLD`. `?` stands for a missing file. Returns a letter
    /// for each check: `L` if it loads the text, `E` if it logs an error, `f` if it still fails, and `.` otherwise.
    fn trace(texts: &[&str]) -> String {
        let mut watch = Watch { loaded: OLD.into(), found: None };
        let check = |text: &&str| {
            let found = if *text == "?" { Err("missing".into()) } else { Ok(text.to_string()) };
            match watch.check(Path::new("users.acl"), found, &Commands::KEY_VALUE) {
                Some(Ok(file)) => {
                    watch = Watch { loaded: file.text, found: None };
                    'L'
                }
                Some(Err(_)) => 'E',
                None if watch.is_failing() => 'f',
                None => '.',
            }
        };
        texts.iter().map(check).collect()
    }

    #[test]
    fn new_text_is_loaded_once_two_checks_have_found_it() {
        let (half, whole) = ("user default off", "user default off\nuser b on >p");
        assert_eq!(trace(&[OLD, "", half, whole, whole, whole, OLD, OLD]), "....L..L");
    }

    #[test]
    fn unusable_file_is_logged_once_and_fails_until_it_is_fixed() {
        for text in ["?", "", "user default +foo", "user a on >p", "user a on >p\n#user default off"] {
            assert_eq!(trace(&[text, text, text, OLD]), ".Ef.", "{text}");
        }
    }
}
