//! The tests of the command line: its languages, the structure of the workspace, and real `psdb` processes.

mod access;
mod addresses;
mod administer;
mod architecture;
mod backups;
mod earlier_directories;
mod end_to_end;
mod environment;
mod fencing;
mod first_steps;
mod first_user;
mod hostile;
mod import_export;
mod literal_properties;
mod manual;
mod module_order;
mod process;
mod recover;
mod refusals;
mod repair;
mod scripts;
mod sign_in;
mod system_variables;
mod transactions;
mod watch;
