//! Starts child processes safely while other tests do the same.
//!
//! Between its fork and its exec, a child holds a copy of every file descriptor of the test process, including
//! those of other tests. What a test closes may therefore stay open for a moment: a listener still occupies its
//! port, a directory is still locked, and a script that was just written cannot be executed (`ETXTBSY`).
//!
//! The rule is: **if a test needs something to be closed, another process must open it.** Nodes that run as
//! child processes follow this rule by themselves. [`write_script`] lets a shell write the file, and a test
//! that embeds a node begins with [`Alone::enter`].

use std::path::Path;
use std::process::Command;
use std::{env, thread};

use tempfile::TempDir;

use super::{QUORATE, skip};

/// The environment variable that tells a test that it has its process to itself.
const ALONE: &str = "TEST_IS_ALONE";

/// Returns a command that runs `quorate` without this process's `QUORATE_` variables. The command would take
/// them as settings, or warn about them, as it does for `QUORATE_REQUIRE_REDIS`.
pub(crate) fn command() -> Command {
    let mut command = Command::new(QUORATE);
    for (name, _) in env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"QUORATE_")) {
        command.env_remove(name);
    }
    command
}

/// Creates an executable shell script at `path` with the commands in `body`.
pub(crate) fn write_script(path: &Path, body: &str) {
    let write = r#"printf '#!/bin/sh\n%s\n' "$1" > "$0" && chmod +x "$0""#;
    let status = Command::new("sh").args(["-c", write]).arg(path).arg(body).status().unwrap();
    assert!(status.success(), "{} cannot be written: {status}", path.display());
}

/// Returns whether `program` runs and succeeds with `arguments`. If not, reports the test as skipped for
/// `reason`.
pub(crate) fn works(program: &str, arguments: &[&str], reason: &str) -> bool {
    let works = Command::new(program).args(arguments).output().is_ok_and(|output| output.status.success());
    if !works {
        skip(reason);
    }
    works
}

/// Returns shell commands that mount a tmpfs of `mib` MiB on a node's data directory, for the lifetime of the
/// node's process. Put the commands at the start of the script that launches the node. If this user may not
/// mount file systems, reports the test as skipped and returns `None`.
pub(crate) fn small_disk(mib: u64) -> Option<String> {
    let reason = "this user may not mount small disks (unshare --user --mount)";
    works("unshare", &["--user", "--map-root-user", "--mount", "true"], reason).then(|| {
        format!(
            r#"
[ "$SMALL" ] || SMALL=1 exec unshare --user --map-root-user --mount "$0" "$@"
for word; do [ "$before" = --data-dir ] && data="$word"; before="$word"; done
mkdir -p "$data" && mount -t tmpfs -o size={mib}m tmpfs "$data" || exit 99"#
        )
    })
}

/// The temporary directory of a test that shares its process with no other test.
pub(crate) struct Alone(TempDir);

impl Alone {
    /// Moves the current test into a process of its own. Begin the test with
    /// `let Some(directory) = Alone::enter() else { return };`.
    ///
    /// In the shared process, this function runs the test program again with only the current test, panics if
    /// that run fails, and returns `None`. In the new process it returns `Some`.
    pub(crate) fn enter() -> Option<Self> {
        if env::var_os(ALONE).is_some() {
            return Some(Self(tempfile::tempdir().unwrap()));
        }
        // The test harness names each thread after its test.
        let test = thread::current().name().unwrap().to_owned();
        let mut program = Command::new(env::current_exe().unwrap());
        program.args([&test, "--exact", "--include-ignored", "--nocapture", "--color=never"]).env(ALONE, "1");
        let output = program.output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && said.contains(" 1 passed;"), "{}: {said}", output.status);
        None
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
}
