//! The command line as a whole: it parses the arguments, prints the help, and starts a subcommand.
//!
//! Exit codes: 0 for success, 1 for a failure (the last line on standard error says why), 2 for wrong usage. Subcommands that answer
//! a question return 0 for yes, 1 for no, and 2 if there is no answer, as grep does. `run` has others, because it also returns those
//! of its command.

mod entry;
mod help;
mod mistakes;
mod reference;
mod values;

pub use entry::main;
