//! Named character classes: Perl, POSIX and Unicode.

/// Returns the ASCII ranges of `\d`, `\s`, `\w` or a POSIX class.
pub(super) fn ascii_ranges(name: &str) -> Option<&'static [(char, char)]> {
    Some(match name {
        "d" | "digit" => &[('0', '9')],
        "s" => &[('\t', '\n'), ('\u{c}', '\r'), (' ', ' ')],
        "w" | "word" => &[('0', '9'), ('A', 'Z'), ('_', '_'), ('a', 'z')],
        "alnum" => &[('0', '9'), ('A', 'Z'), ('a', 'z')],
        "alpha" => &[('A', 'Z'), ('a', 'z')],
        "ascii" => &[('\0', '\u{7f}')],
        "blank" => &[('\t', '\t'), (' ', ' ')],
        "cntrl" => &[('\0', '\u{1f}'), ('\u{7f}', '\u{7f}')],
        "graph" => &[('!', '~')],
        "lower" => &[('a', 'z')],
        "print" => &[(' ', '~')],
        "punct" => &[('!', '/'), (':', '@'), ('[', '`'), ('{', '~')],
        "space" => &[('\t', '\r'), (' ', ' ')],
        "upper" => &[('A', 'Z')],
        "xdigit" => &[('0', '9'), ('A', 'F'), ('a', 'f')],
        _ => return None,
    })
}

/// Translates a `\p{…}` class name to the syntax of the `regex` crate. That crate supports more
/// classes than Go, which has only `Any`, categories and scripts.
///
/// Case, `_`, `-` and spaces are ignored, and long category names are accepted.
pub(super) fn unicode(name: &str) -> Option<String> {
    let normalize = |name: &str| name.replace([' ', '_', '-'], "").to_ascii_lowercase();
    let normalized = normalize(name);
    if let Some(script) = SCRIPTS.split(' ').find(|candidate| normalize(candidate) == normalized) {
        return Some(format!("sc={script}"));
    }
    let class = format!("gc={normalized}");
    let is_word = !normalized.is_empty() && normalized.bytes().all(|b| b.is_ascii_alphabetic());
    // The `regex` crate would ignore the prefix "is".
    (is_word
        && !normalized.starts_with("is")
        && regex_syntax::parse(&format!("\\p{{{class}}}")).is_ok())
    .then_some(class)
}

/// The keys of Go's `unicode.Scripts`, as of Unicode 16.0, which the `regex` crate implements.
const SCRIPTS: &str = "\
    Adlam Ahom Anatolian_Hieroglyphs Arabic Armenian Avestan Balinese Bamum Bassa_Vah Batak \
    Bengali Bhaiksuki Bopomofo Brahmi Braille Buginese Buhid Canadian_Aboriginal Carian \
    Caucasian_Albanian Chakma Cham Cherokee Chorasmian Common Coptic Cuneiform Cypriot \
    Cypro_Minoan Cyrillic Deseret Devanagari Dives_Akuru Dogra Duployan Egyptian_Hieroglyphs \
    Elbasan Elymaic Ethiopic Garay Georgian Glagolitic Gothic Grantha Greek Gujarati \
    Gunjala_Gondi Gurmukhi Gurung_Khema Han Hangul Hanifi_Rohingya Hanunoo Hatran Hebrew Hiragana \
    Imperial_Aramaic Inherited Inscriptional_Pahlavi Inscriptional_Parthian Javanese Kaithi \
    Kannada Katakana Kawi Kayah_Li Kharoshthi Khitan_Small_Script Khmer Khojki Khudawadi \
    Kirat_Rai Lao Latin Lepcha Limbu Linear_A Linear_B Lisu Lycian Lydian Mahajani Makasar \
    Malayalam Mandaic Manichaean Marchen Masaram_Gondi Medefaidrin Meetei_Mayek Mende_Kikakui \
    Meroitic_Cursive Meroitic_Hieroglyphs Miao Modi Mongolian Mro Multani Myanmar Nabataean \
    Nag_Mundari Nandinagari New_Tai_Lue Newa Nko Nushu Nyiakeng_Puachue_Hmong Ogham Ol_Chiki \
    Ol_Onal Old_Hungarian Old_Italic Old_North_Arabian Old_Permic Old_Persian Old_Sogdian \
    Old_South_Arabian Old_Turkic Old_Uyghur Oriya Osage Osmanya Pahawh_Hmong Palmyrene \
    Pau_Cin_Hau Phags_Pa Phoenician Psalter_Pahlavi Rejang Runic Samaritan Saurashtra Sharada \
    Shavian Siddham SignWriting Sinhala Sogdian Sora_Sompeng Soyombo Sundanese Sunuwar \
    Syloti_Nagri Syriac Tagalog Tagbanwa Tai_Le Tai_Tham Tai_Viet Takri Tamil Tangsa Tangut \
    Telugu Thaana Thai Tibetan Tifinagh Tirhuta Todhri Toto Tulu_Tigalari Ugaritic Vai Vithkuqi \
    Wancho Warang_Citi Yezidi Yi Zanabazar_Square";

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys of Go's `unicode.Categories`, except `Cs` (surrogates).
    const CATEGORIES: &str = "\
        C Cc Cf Cn Co L LC Ll Lm Lo Lt Lu M Mc Me Mn N Nd Nl No P Pc Pd Pe Pf Pi Po Ps S Sc Sk Sm \
        So Z Zl Zp Zs";

    #[test]
    fn every_unicode_class_is_supported_by_the_regex_crate() {
        for name in CATEGORIES.split(' ').chain(SCRIPTS.split(' ')) {
            let class = unicode(name).expect(name);
            assert!(regex_syntax::parse(&format!("\\p{{{class}}}")).is_ok(), "{name}");
        }
        assert_eq!((CATEGORIES.split(' ').count(), SCRIPTS.split(' ').count()), (37, 170));
    }
}
