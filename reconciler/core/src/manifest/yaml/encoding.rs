//! Detects, decodes and encodes UTF-16, which Windows tools write by default.

/// The byte order of a UTF-16 file.
#[derive(Debug, Clone, Copy)]
pub enum Utf16 {
    /// Low byte first.
    LittleEndian,
    /// High byte first.
    BigEndian,
}

impl Utf16 {
    /// Detects it by a byte order mark or a leading ASCII character, as YAML specifies.
    pub fn detect(bytes: &[u8]) -> Option<Self> {
        match bytes {
            // UTF-32.
            [_, _, 0, 0, ..] => None,
            [0xff, 0xfe, ..] | [1..0x80, 0, ..] => Some(Self::LittleEndian),
            [0xfe, 0xff, ..] | [0, 1..0x80, ..] => Some(Self::BigEndian),
            _ => None,
        }
    }

    /// Decodes without the byte order mark.
    ///
    /// # Errors
    /// The text before the first invalid unit.
    pub fn decode(self, bytes: &[u8]) -> Result<String, String> {
        let (pairs, rest) = bytes.as_chunks::<2>();
        let units = pairs.iter().map(|pair| match self {
            Self::LittleEndian => u16::from_le_bytes(*pair),
            Self::BigEndian => u16::from_be_bytes(*pair),
        });
        let mut text = String::new();
        for character in char::decode_utf16(units.skip_while(|unit| *unit == 0xfeff)) {
            match character {
                Ok(character) => text.push(character),
                Err(_) => return Err(text),
            }
        }
        if rest.is_empty() { Ok(text) } else { Err(text) }
    }

    fn encode(self, text: &str) -> Vec<u8> {
        let pairs = text.encode_utf16().map(|unit| match self {
            Self::LittleEndian => unit.to_le_bytes(),
            Self::BigEndian => unit.to_be_bytes(),
        });
        pairs.flatten().collect()
    }
}

/// Encodes a text with the encoding and byte order mark of `original`.
pub(crate) fn encode_like(original: &[u8], text: &str) -> Vec<u8> {
    let encode = |text: &str| match Utf16::detect(original) {
        Some(utf16) => utf16.encode(text),
        None => text.as_bytes().to_vec(),
    };
    let mark = Some(encode("\u{feff}")).filter(|mark| original.starts_with(mark));
    [mark.unwrap_or_default(), encode(text)].concat()
}
