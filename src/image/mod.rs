//! Behavior that applies only in the container image of `docker/Dockerfile`.

pub mod health;
pub mod privileges;

/// Returns whether this process runs in the image, which sets `CAIRN_IMAGE=1`.
pub fn is_active() -> bool {
    std::env::var_os("CAIRN_IMAGE").is_some_and(|value| value == "1")
}
