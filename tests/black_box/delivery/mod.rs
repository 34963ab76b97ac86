//! The delivery guide from end to end, and the real cosign and Gitea that the suite shares.

mod cosign;
mod external;
mod gitea;
mod journey;
mod moves;
mod relay;
mod site;

pub(crate) use cosign::Cosign;
pub(crate) use gitea::Gitea;
