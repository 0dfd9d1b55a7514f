//! Behavior that applies only in the container image of `docker/Dockerfile`.

pub mod health;
pub mod own_server;
pub mod privileges;

pub use cairn_cli_common::image::runs_in_image;
