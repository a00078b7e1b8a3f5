//! Where settings come from: a file, the environment, and flags. Later sources override earlier ones.

use std::env;
use std::ffi::OsString;
use std::path::Path;

use toml::de::{DeTable, DeValue};

use super::{Chosen, ROWS, SettingSpec, find};
use crate::flags::Usage;

/// The variable that names the file.
const FILE: &str = "QUORATE_CONFIG";

/// The other variables that name no setting of a node: those of the commands that connect.
const OF_CLIENTS: [&str; 3] = ["QUORATE_USER", "QUORATE_PASSWORD", "QUORATE_CONNECT"];

/// The settings that the cluster stores, and that no node has for itself.
const OF_CLUSTER: [&str; 4] = ["maxmemory", "maxmemory-policy", "notify-keyspace-events", "requirepass"];

/// A value for a setting, and its source for error messages.
pub(crate) type Given = (&'static SettingSpec, OsString, String);

/// The command line's part. The file is read again for each reload.
#[derive(Debug)]
pub(crate) struct Sources {
    /// The file that a flag names.
    pub(crate) config: Option<OsString>,
    /// The other flags.
    pub(crate) given: Vec<Given>,
}

impl Sources {
    /// Reads all sources.
    pub(crate) fn gather(&self) -> Result<Chosen, Usage> {
        let mut chosen = Chosen::default();
        if let Some(path) = self.config.clone().or_else(|| env::var_os(FILE)).filter(|path| !path.is_empty())
        {
            take(&mut chosen, of_file(Path::new(&path))?)?;
            chosen.settings.file = Some(path.into());
        }
        take(&mut chosen, of_environment(|name| env::var_os(name)))?;
        take(&mut chosen, self.given.clone())?;
        Ok(chosen)
    }
}

/// Applies the settings of one source.
fn take(to: &mut Chosen, source: Vec<Given>) -> Result<(), Usage> {
    // These two exclude each other, so a source that has one of them replaces both.
    if source.iter().any(|(row, ..)| matches!(row.name, "cluster" | "join")) {
        (to.cluster, to.join) = (None, None);
        to.given.retain(|name, _| !matches!(*name, "cluster" | "join"));
    }
    for (row, value, place) in source {
        let origin = place.strip_suffix(&format!(": {}", row.name)).unwrap_or(&place);
        to.given.insert(row.name, (value.to_string_lossy().into(), origin.into()));
        row.set(to, value).map_err(|Usage(text)| {
            let flag = format!("--{}", row.name);
            Usage(text.strip_prefix(&flag).map_or(text.clone(), |rest| format!("{place}{rest}")))
        })?;
    }
    Ok(())
}

pub(crate) fn variable(setting: &str) -> String {
    format!("QUORATE_{}", setting.to_ascii_uppercase().replace('-', "_"))
}

/// A warning for each variable that looks like a setting and is none. It is no error, because others may use
/// the same prefix. The value may be a password, and is not shown.
pub(crate) fn ignored_variables() -> impl Iterator<Item = String> {
    env::vars_os().filter_map(|(name, value)| {
        let (name, value) = (name.to_str()?, value.to_string_lossy());
        let is_read = name == FILE
            || OF_CLIENTS.contains(&name)
            || name.starts_with("QUORATE_CLIENT_")
            || ROWS.iter().any(|row| variable(row.name) == name);
        // Kubernetes sets these for each Service whose name begins with "quorate".
        let is_of_service =
            name.contains("_SERVICE_") || name.contains("_PORT_") || value.starts_with("tcp://");
        if !name.starts_with("QUORATE_") || value.is_empty() || is_read || is_of_service {
            return None;
        }
        Some(match OF_CLUSTER.iter().find(|setting| variable(setting) == name) {
            Some(setting) => {
                format!("{name} is ignored: {setting} belongs to the whole cluster: use CONFIG SET")
            }
            None => format!("{name} is ignored: there is no such setting; 'quorate serve --help' lists all"),
        })
    })
}

fn of_environment(value: impl Fn(&str) -> Option<OsString>) -> Vec<Given> {
    let given = |row: &'static SettingSpec| {
        let name = variable(row.name);
        // An empty switch would read as its flag, and turn `insecure` on.
        Some((row, value(&name).filter(|value| !value.is_empty())?, name))
    };
    ROWS.iter().filter_map(given).collect()
}

fn of_file(path: &Path) -> Result<Vec<Given>, Usage> {
    let given = |(name, value, place): (String, String, String)| match find(&name) {
        Some(row) => {
            let value = if matches!(row.value, "FILE" | "DIR") { beside(path, value) } else { value.into() };
            Ok((row, value, format!("{place}: {name}")))
        }
        None if OF_CLUSTER.contains(&&*name) => {
            Err(Usage(format!("{place}: {name} belongs to the whole cluster: use CONFIG SET")))
        }
        None => {
            Err(Usage(format!("{place}: there is no setting '{name}'; 'quorate serve --help' lists all")))
        }
    };
    lines(path)?.into_iter().map(given).collect()
}

/// A path that `file` names: from the working directory, or beside the file if it exists only there.
pub(crate) fn beside(file: &Path, path: String) -> OsString {
    let near = file.with_file_name(&path);
    if !Path::new(&path).exists() && near.exists() { near.into() } else { path.into() }
}

/// Reads a file in TOML, with lines such as `max-clients = 100`. Returns the name, the value and the place of each.
pub(crate) fn lines(path: &Path) -> Result<Vec<(String, String, String)>, Usage> {
    let shown = path.display();
    let text = crate::os::text::read(path).map_err(Usage)?;
    let at = |offset: usize| {
        let before = text.as_bytes().get(..offset).unwrap_or_default();
        format!("{shown}, line {}", 1 + before.iter().filter(|&&byte| byte == b'\n').count())
    };
    let table = DeTable::parse(&text).map_err(|error| {
        Usage(format!("{}: {}", at(error.span().map_or(0, |span| span.start)), error.message()))
    })?;
    let mut all = Vec::new();
    for (key, value) in table.into_inner() {
        let place = at(key.span().start);
        let name = key.into_inner().to_ascii_lowercase().replace('_', "-");
        if let Some((_, _, other)) = all.iter().find(|(known, _, _)| *known == name) {
            return Err(Usage(format!("{other}: {name} is also set in {place}")));
        }
        let value = match value.into_inner() {
            DeValue::String(text) if text.is_empty() => {
                return Err(Usage(format!("{place}: {name} is empty")));
            }
            DeValue::String(text) => text.into_owned(),
            DeValue::Integer(number) => match i128::from_str_radix(number.as_str(), number.radix()) {
                // The digits of a mode are read as octal.
                Ok(mode) if number.radix() != 10 && name == "unixsocketperm" => format!("{mode:o}"),
                Ok(value) => value.to_string(),
                Err(_) => number.to_string(),
            },
            DeValue::Boolean(is_true) => is_true.to_string(),
            // The caller has the better error for a name that is no setting.
            _ if find(&name).is_none() => String::new(),
            _ => return Err(Usage(format!("{place}: {name} takes a text or a whole number"))),
        };
        all.push((name, value, place));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn file(text: &str) -> Result<Chosen, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("q.toml");
        fs::write(&path, text).unwrap();
        let mut chosen = Chosen::default();
        let taken = of_file(&path).and_then(|given| take(&mut chosen, given));
        taken
            .map_err(|Usage(text)| text.replace(&directory.path().display().to_string(), ""))
            .map(|()| chosen)
    }

    #[test]
    fn a_file_sets_what_flags_set() {
        let chosen = file("id = 2\nmax-clients = 100 # few\nlease-ms = \"20\"\ninsecure = true\n").unwrap();
        assert_eq!((chosen.id, chosen.settings.max_clients), (Some(2), 100));
        assert!(chosen.settings.insecure && chosen.settings.lease.is_some());
    }

    /// Counterexample: 0o660 became 432, which lets everybody connect.
    #[test]
    fn a_mode_is_the_same_in_each_notation() {
        for mode in ["660", "0o660", "'0660'", "0x1b0", "0b110_110_000"] {
            assert_eq!(
                file(&format!("unixsocketperm = {mode}")).unwrap().settings.unixsocketperm,
                0o660,
                "{mode}"
            );
        }
    }

    #[test]
    fn what_is_wrong_in_a_file_is_said_with_its_line() {
        for (text, expected) in [
            ("id = 2\nmax-client = 1\n", "/q.toml, line 2: there is no setting 'max-client'"),
            ("\n\nid = 0\n", "/q.toml, line 3: id: '0' is not a whole number"),
            ("id = 1\nid = 2\n", "/q.toml, line 2: duplicate key"),
            ("id = [1]", "/q.toml, line 1: id takes a text or a whole number"),
            ("insecure = 7", "/q.toml, line 1: insecure: '7' must be yes or no"),
            ("id = 1\nID = 2", "/q.toml, line 2: id is also set in /q.toml, line 1"),
            ("maxmemory = 1", "/q.toml, line 1: maxmemory belongs to the whole cluster"),
            ("insecure = ''", "/q.toml, line 1: insecure is empty"),
            ("id", "/q.toml, line 1: "),
        ] {
            let said = file(text).unwrap_err();
            assert!(said.starts_with(expected), "{text}: {said}");
        }
    }

    #[test]
    fn a_later_source_counts_more() {
        let mut chosen = file("max-clients = 100\nheartbeat-ms = 5\ncluster = \"1=a:1/a:2\"").unwrap();
        let variables = |name: &str| match name {
            "QUORATE_MAX_CLIENTS" => Some("200".into()),
            "QUORATE_JOIN" => Some("1=b:1/b:2".into()),
            // What Kubernetes injects for a Service.
            "QUORATE_PORT" => Some("tcp://10.0.0.1:7101".into()),
            _ => None,
        };
        take(&mut chosen, of_environment(variables)).unwrap();
        let flag = |name: &str, value: &str| (find(name).unwrap(), value.into(), format!("--{name}"));
        take(&mut chosen, vec![flag("heartbeat-ms", "7")]).unwrap();
        assert_eq!((chosen.settings.max_clients, chosen.settings.heartbeat.as_millis()), (200, 7));
        assert_eq!((chosen.cluster, chosen.join.as_deref()), (None, Some("1=b:1/b:2")));
        let Usage(said) = take(&mut Chosen::default(), of_environment(|_| Some("x".into()))).unwrap_err();
        assert!(said.starts_with("QUORATE_ID: 'x' is not"), "{said}");
    }

    #[test]
    fn every_setting_is_the_same_from_a_flag_a_variable_and_a_file() {
        for row in ROWS {
            let takes = |value: &&str| {
                row.set(&mut Chosen::default(), value.into()).is_ok()
                    && row.default().as_deref() != Some(value)
            };
            let value = ["17", "70000", "yes", "no", "moved", "debug", "json", "accept", "thrifty"]
                .into_iter()
                .chain(["standalone", "allchannels", "2mb", "normal 1 1 1"])
                .find(takes)
                .unwrap();
            let capitals = row.name.to_uppercase().replace('-', "_");
            let mut all = [
                file(&format!("\u{feff}{capitals} = '{value}'\r\n")).unwrap(),
                Chosen::default(),
                Chosen::default(),
            ];
            take(
                &mut all[1],
                of_environment(|name| (name == format!("QUORATE_{capitals}")).then(|| value.into())),
            )
            .unwrap();
            take(&mut all[2], vec![(row, value.into(), String::new())]).unwrap();
            let [file, variable, flag] =
                all.map(|chosen| format!("{:?}", Chosen { given: Default::default(), ..chosen }));
            assert!(
                file == flag && variable == flag && flag != format!("{:?}", Chosen::default()),
                "{}",
                row.name
            );
        }
    }

    #[test]
    fn numbers_keep_their_base_and_an_empty_variable_is_none() {
        assert_eq!(["id = 0x10", "id = 1_6"].map(|text| file(text).unwrap().id), [Some(16); 2]);
        assert!(of_environment(|_| Some("".into())).is_empty());
    }
}
