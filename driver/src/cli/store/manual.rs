//! Generates the man page and the shell completions from the help text's list of subcommands and from the table
//! of settings.

use lexopt::Parser;

use super::HELP;
use crate::cli::{Failure, say};
use crate::flags::Usage;
use crate::settings::ROWS;

/// Returns the name and description of each subcommand, parsed from the help text.
fn commands() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = HELP.lines().filter_map(|line| line.strip_prefix("  ")?.split_once(' '));
    lines.map(|(name, rest)| (name, rest.trim().split("  ").next().unwrap_or_default()))
}

/// Returns the man page in roff format.
pub(super) fn page() -> String {
    let item = |head: &str, text: &str| format!(".TP\n.B {head}\n\\&{text}\n").replace('-', "\\-");
    let commands: String = commands().map(|(name, text)| item(name, text)).collect();
    let settings = ROWS.iter().map(|row| {
        let default = row.default().map_or_else(String::new, |default| format!(" ({default})"));
        item(&format!("--{} {}", row.name, row.value), &format!("{}{default}", row.help))
    });
    format!(
        ".TH QUORATE 1 \"\" \"Quorate {}\"\n.SH NAME\nquorate \\- a replicated key-value store that speaks RESP\n\
         .SH SYNOPSIS\n.B quorate\nCOMMAND [FLAGS]\n.SH COMMANDS\nEach explains itself with \\-\\-help.\n{commands}\
         .SH SETTINGS OF SERVE\nA flag counts more than a variable such as QUORATE_MAX_CLIENTS, and that more \
         than the TOML file of \\-\\-config.\n{}",
        env!("CARGO_PKG_VERSION"),
        settings.collect::<String>()
    )
}

/// Prints the completion script for a shell. The script extracts each subcommand's flags from its `--help`
/// output at run time, so they always match the installed build.
pub(super) fn completions(mut parser: Parser) -> Result<(), Failure> {
    let names = commands().map(|(name, _)| name).collect::<Vec<_>>().join(" ");
    let flags = "--help 2>/dev/null | grep -oE -- '--[a-z][a-z-]+' | sort -u";
    let verbs = r"--help 2>/dev/null | sed -nE 's/^(usage:| ) +quorate [a-z]+ ([a-z]+) .*/\2/p'";
    say(match parser.value().unwrap_or_default().to_str() {
        Some("bash") => format!(
            r#"_quorate() {{
  local words=
  if [ "$COMP_CWORD" = 1 ]; then words="{names}"
  elif [[ $2 == -* ]]; then words=$("$1" "${{COMP_WORDS[1]}}" {flags})
  elif [ "$COMP_CWORD" = 2 ]; then words=$("$1" "${{COMP_WORDS[1]}}" {verbs}); fi
  COMPREPLY=($(compgen -W "$words" -- "$2"))
}}
complete -o default -F _quorate quorate"#
        ),
        Some("zsh") => format!(
            "#compdef quorate
if (( CURRENT == 2 )); then compadd {names}
elif [[ $PREFIX == -* ]]; then compadd -- $($words[1] $words[2] {flags})
else (( CURRENT == 3 )) && compadd -- $($words[1] $words[2] {verbs}) || _files; fi"
        ),
        Some("fish") => format!(
            r#"complete -c quorate -n __fish_use_subcommand -f -a "{names}"
complete -c quorate -n "not __fish_use_subcommand" -a "(quorate (commandline -opc)[2] {flags})""#
        ),
        Some("--help" | "-h") => {
            "usage: quorate completions bash|zsh|fish\n\nPrints completions for that shell.".into()
        }
        _ => return Err(Usage("completions takes bash, zsh or fish".into()).into()),
    });
    Ok(())
}
