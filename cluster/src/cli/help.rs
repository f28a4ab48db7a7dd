//! Groups the commands in `--help`. clap itself has only one heading for all subcommands.

use clap::Command;

/// A program leaves out the commands that it lacks.
const GROUPS: [(&str, &str); 4] = [
    ("Run", "demo up status logs console trace inspect stop init serve bench completions"),
    ("Break", "kill pause resume restart partition delay heal chaos"),
    ("Operate", "health backup restore recover audit add-node remove-node replace-node cert rotate-jwt-key"),
    ("Shop", "buyer seller order account refund export reset-password disable-account enable-account"),
];

/// Call it after the last subcommand is added.
#[must_use]
pub fn with_grouped_help(program: Command) -> Command {
    let style = program.get_styles().get_header();
    let heading = |title: &str| format!("{style}{title}:{style:#}");
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (title, names) in GROUPS {
        let commands = names.split(' ').filter_map(|name| program.find_subcommand(name));
        template += &format!("{}\n{}\n", heading(title), list(commands));
    }
    template +=
        &format!("{}\n{{options}}\n\n`{{name}} help COMMAND` describes a command.", heading("Options"));
    program.help_template(template)
}

/// Lets clap lay the commands out, so that they wrap to the terminal like the rest of the help.
fn list<'a>(commands: impl Iterator<Item = &'a Command>) -> String {
    let commands = commands.enumerate().map(|(index, command)| command.clone().display_order(index));
    let group = Command::new("group").subcommands(commands).disable_help_subcommand(true);
    group
        .max_term_width(super::HELP_COLUMNS_MAX)
        .help_template("{subcommands}")
        .render_help()
        .ansi()
        .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_program_lists_each_of_its_commands_once() {
        let mut program = with_grouped_help(crate::command());
        let help = program.render_help().to_string();
        let headings = Vec::from_iter(help.lines().filter(|line| line.ends_with(':') && !line.contains(' ')));
        assert_eq!(headings, ["Run:", "Break:", "Operate:", "Shop:", "Options:"]);
        for command in crate::command().get_subcommands() {
            assert_eq!(help.matches(&format!("\n  {} ", command.get_name())).count(), 1, "{command}: {help}");
        }
    }
}
