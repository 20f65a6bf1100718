//! Combinations of parameters that have more than one plausible meaning. They select the table or
//! the encryption, so they are rejected.

use super::Mode;
use super::parameters::{Treatment, treatment};

/// Fails for the first such combination.
pub(super) fn reject(parameters: &[(String, Vec<u8>)]) -> Result<(), &'static str> {
    let values = |usual_name| {
        let named = parameters
            .iter()
            .filter(move |(name, _)| treatment(name, "") == Some(Treatment::Honour(usual_name)));
        named.map(|(_, value)| value.as_slice())
    };
    // Each `options[name]` is a setting of its own.
    let options = parameters.iter().filter(|(name, _)| name == "options");
    if options.count() > 1 {
        return Err(
            "`options` is repeated: write it once, and name the schema that has the locks with \
             `schema=`",
        );
    }
    let sslmode = values("sslmode").next_back();
    let ssl = values("ssl").filter_map(Mode::of_ssl).max();
    let strictest = values("sslmode").filter_map(Mode::of_sslmode).max();
    let trusts_system = values("sslrootcert").next_back() == Some(b"system");
    match sslmode.map_or(ssl, Mode::of_sslmode) {
        _ if sslmode == Some(b"") => Err("`sslmode` is empty: give it a value, or remove it"),
        Some(Mode::Disable) if trusts_system => {
            Err("it turns TLS off, despite sslrootcert=system: remove one of the two")
        }
        Some(mode) if mode < Mode::Require && ssl >= Some(Mode::Require) => {
            Err("its `sslmode` does not require TLS, despite ssl=true: remove one of the two")
        }
        Some(mode) if mode < Mode::Require && strictest >= Some(Mode::Require) => Err(
            "`sslmode` is repeated, and the last one does not require TLS: specify `sslmode` \
             only once",
        ),
        _ => Ok(()),
    }
}
