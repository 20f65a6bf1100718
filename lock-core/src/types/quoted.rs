//! Printing keys and labels.

use std::fmt::{self, Write as _};

/// Prints a key or a label in double quotes, readable in any script.
///
/// Control and direction characters are escaped, because they could forge or reorder a line of a
/// log. So are `"` and `\`. Unlike the `Debug` output of a string, it does not escape the vowel
/// signs of many writing systems.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::backend::kit::Quoted;
///
/// assert_eq!(Quoted("नमस्ते\n").to_string(), r#""नमस्ते\n""#);
/// ```
#[derive(Clone, Copy)]
pub struct Quoted<'a>(pub &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        for character in self.0.chars() {
            if character.is_control() || matches!(character, '"' | '\\') {
                write!(f, "{}", character.escape_debug())?;
            } else if changes_layout(character) {
                write!(f, "{}", character.escape_unicode())?;
            } else {
                f.write_char(character)?;
            }
        }
        f.write_char('"')
    }
}

impl fmt::Debug for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Unicode's `Bidi_Control` characters, and its separators of lines and paragraphs.
const fn changes_layout(character: char) -> bool {
    matches!(
        character,
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Holder, LockKey, Owner};

    #[test]
    fn text_in_any_script_is_printed_as_it_is() {
        for text in [
            "नमस्ते",
            "สวัสดี",
            "e\u{301}",
            "می\u{200c}خواهم",
            "❤\u{fe0f}",
            "it's",
        ] {
            let (key, quoted) = (LockKey::new(text).unwrap(), format!("\"{text}\""));
            let holder = Holder::new().with_label(Some(text.to_owned()));
            let owner = Owner::fresh(Some(text)).unwrap();
            assert_eq!(key.to_string(), quoted);
            assert_eq!(holder.to_string(), format!("held by {quoted}"));
            let debugged = format!("{key:?} {holder:?} {owner:?}");
            assert_eq!(debugged.matches(&quoted).count(), 3, "{debugged}");
        }
    }

    #[test]
    fn ascii_and_control_and_direction_characters_are_printed_as_by_debug() {
        let others = "\u{61c}\u{200e}\u{200f}\u{2028}\u{2029}\u{202a}\u{202e}\u{2066}\u{2069}";
        let text: String = ('\0'..='\u{9f}').chain(others.chars()).collect();
        assert_eq!(Quoted(&text).to_string(), format!("{text:?}"));
    }
}
