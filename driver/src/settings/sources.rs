//! Reads settings from their three sources: a TOML file, environment variables, and flags. Later sources in
//! this list override earlier ones.

use std::env;
use std::ffi::OsString;
use std::path::Path;

use toml::de::{DeTable, DeValue};

use super::{Chosen, ROWS, SettingSpec, find};
use crate::flags::Usage;

/// The environment variable that holds the path of the configuration file.
const FILE: &str = "QUORATE_CONFIG";

/// The `QUORATE_` variables that configure the client subcommands, and so are not settings of a node.
const OF_CLIENTS: [&str; 3] = ["QUORATE_USER", "QUORATE_PASSWORD", "QUORATE_CONNECT"];

/// The settings that are stored in the cluster's replicated state, and therefore cannot be set for a single
/// node.
const OF_CLUSTER: [&str; 4] = ["maxmemory", "maxmemory-policy", "notify-keyspace-events", "requirepass"];

/// A setting, the value given for it, and a description of its source for error messages.
pub(crate) type Given = (&'static SettingSpec, OsString, String);

/// The settings from the command line. They are kept because each reload combines them again with the
/// environment and a fresh read of the file.
#[derive(Debug)]
pub(crate) struct Sources {
    /// The path given with `--config`.
    pub(crate) config: Option<OsString>,
    /// The settings given as flags, other than `--config`.
    pub(crate) given: Vec<Given>,
}

impl Sources {
    /// Reads the file, the environment and the flags, and merges them in that order.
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

/// Applies the settings from one source to `to`, overriding earlier values.
fn take(to: &mut Chosen, source: Vec<Given>) -> Result<(), Usage> {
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

/// Returns a warning for each `QUORATE_` environment variable that is not a known setting. Such a variable is
/// not an error, because other software may use the same prefix. The warning omits the value, which may be a
/// password.
pub(crate) fn ignored_variables() -> impl Iterator<Item = String> {
    env::vars_os().filter_map(|(name, value)| {
        let (name, value) = (name.to_str()?, value.to_string_lossy());
        let is_read = name == FILE
            || OF_CLIENTS.contains(&name)
            || name.starts_with("QUORATE_CLIENT_")
            || ROWS.iter().any(|row| variable(row.name) == name);
        // Kubernetes sets variables of this form for each Service whose name begins with "quorate". Do not warn
        // about them.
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
        // Ignore empty variables. An empty `QUORATE_INSECURE` would otherwise be parsed like the bare flag, and
        // turn `insecure` on.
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

/// Resolves a `path` that appears in the configuration file `file`. The path is relative to the working
/// directory, unless it exists only relative to the directory of `file`.
pub(crate) fn beside(file: &Path, path: String) -> OsString {
    let near = file.with_file_name(&path);
    if !Path::new(&path).exists() && near.exists() { near.into() } else { path.into() }
}

/// Reads a TOML file with lines such as `max-clients = 100`. Returns the name, the value and the location (file
/// and line) of each setting.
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
                // `unixsocketperm` parses its digits as octal, so convert a literal such as `0o660` or `0x1b0`
                // back to the octal digits `660`.
                Ok(mode) if number.radix() != 10 && name == "unixsocketperm" => format!("{mode:o}"),
                Ok(value) => value.to_string(),
                Err(_) => number.to_string(),
            },
            DeValue::Boolean(is_true) => is_true.to_string(),
            // If the name is not a setting, do not complain about the value's type. The caller reports the
            // unknown name, which is more helpful.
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
    fn config_file_sets_the_same_settings_as_flags() {
        let chosen = file("id = 2\nmax-clients = 100 # few\nlease-ms = \"20\"\ninsecure = true\n").unwrap();
        assert_eq!((chosen.id, chosen.settings.max_clients), (Some(2), 100));
        assert!(chosen.settings.insecure && chosen.settings.lease.is_some());
    }

    /// Regression test: `0o660` was converted to decimal 432 and then parsed as octal, which let every user
    /// connect.
    #[test]
    fn unixsocketperm_is_the_same_in_octal_hex_binary_and_string_form() {
        for mode in ["660", "0o660", "'0660'", "0x1b0", "0b110_110_000"] {
            assert_eq!(
                file(&format!("unixsocketperm = {mode}")).unwrap().settings.unixsocketperm,
                0o660,
                "{mode}"
            );
        }
    }

    #[test]
    fn config_file_errors_name_the_problem_and_the_line() {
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
    fn flags_override_variables_and_variables_override_the_file() {
        let mut chosen = file("max-clients = 100\nheartbeat-ms = 5\ncluster = \"1=a:1/a:2\"").unwrap();
        let variables = |name: &str| match name {
            "QUORATE_MAX_CLIENTS" => Some("200".into()),
            "QUORATE_CLUSTER" => Some("1=b:1/b:2".into()),
            // Kubernetes injects this variable for a Service named `quorate`.
            "QUORATE_PORT" => Some("tcp://10.0.0.1:7101".into()),
            _ => None,
        };
        take(&mut chosen, of_environment(variables)).unwrap();
        let flag = |name: &str, value: &str| (find(name).unwrap(), value.into(), format!("--{name}"));
        take(&mut chosen, vec![flag("heartbeat-ms", "7")]).unwrap();
        assert_eq!((chosen.settings.max_clients, chosen.settings.heartbeat.as_millis()), (200, 7));
        assert_eq!(chosen.cluster.as_deref(), Some("1=b:1/b:2"));
        let Usage(said) = take(&mut Chosen::default(), of_environment(|_| Some("x".into()))).unwrap_err();
        assert!(said.starts_with("QUORATE_ID: 'x' is not"), "{said}");
    }

    #[test]
    fn flags_environment_and_config_file_parse_every_setting_alike() {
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
    fn toml_number_formats_are_accepted_and_empty_variables_are_ignored() {
        assert_eq!(["id = 0x10", "id = 1_6"].map(|text| file(text).unwrap().id), [Some(16); 2]);
        assert!(of_environment(|_| Some("".into())).is_empty());
    }
}
