//! The released names of renamed items. Each module here is re-exported by the facade's module of the same path.
//!
//! The compiler warns of a deprecated type alias or constant, but not of a deprecated `pub use`.

pub mod audit {
    #[deprecated(note = "renamed to `Destinations`")]
    pub type Places = crate::audit::Destinations;
}

pub mod data {
    #[deprecated(note = "renamed to `ResponseReservation`")]
    pub type AnswerRoom = crate::data::ResponseReservation;

    pub mod checksum {
        #[deprecated(note = "renamed to `RequestedChecksum`")]
        pub type Asked = crate::data::checksum::RequestedChecksum;
    }
}

pub mod gate {
    #[allow(deprecated)]
    pub use cairn_gateway_core::deprecated::{
        admit_listener_to_object, admit_to_federation, admit_to_identities, admit_to_role, admit_to_target, explain,
    };

    #[deprecated(note = "renamed to `PolicyOutcome`")]
    pub type Said = crate::gate::PolicyOutcome;
}

pub mod ops {
    pub mod bucket {
        #[deprecated(note = "renamed to `unsupported`")]
        pub mod not_there {
            pub use crate::ops::bucket::unsupported::*;
        }
    }
}

pub mod policy {
    #[deprecated(note = "renamed to `PolicySet`")]
    pub type Grounds<'a> = crate::policy::PolicySet<'a>;
}

pub mod sse {
    #[deprecated(note = "renamed to `Resealed`")]
    pub type Anew = crate::sse::Resealed;

    #[deprecated(note = "renamed to `RequestedEncryption`")]
    pub type Asked = crate::sse::RequestedEncryption;

    #[deprecated(note = "renamed to `reseal`")]
    pub use crate::sse::reseal as seal_anew;
}
