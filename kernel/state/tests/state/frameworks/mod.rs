//! Framework installation, upgrades, calls and turns.

mod commit_turn;
mod install_framework;
mod upgrade_framework;
