use super::*;
use proptest::prelude::*;

fn error(pattern: &str) -> String {
    compile(pattern).map(|_| ()).unwrap_err().to_string()
}

#[test]
fn patterns_invalid_in_go_are_rejected_with_its_messages() {
    for (pattern, reason) in [
        ("a(b", "missing closing ): `a(b`"),
        ("a)b", "unexpected ): `a)b`"),
        ("[a", "missing closing ]: `[a`"),
        ("x[]a", "missing closing ]: `[]a`"),
        ("*", "missing argument to repetition operator: `*`"),
        ("(?i)*", "missing argument to repetition operator: `*`"),
        ("a|+?", "missing argument to repetition operator: `+?`"),
        ("a**", "invalid nested repetition operator: `**`"),
        ("a*?+", "invalid nested repetition operator: `*?+`"),
        ("a{2}{3}", "invalid nested repetition operator: `{2}{3}`"),
        ("a{1001}", "invalid repeat count: `{1001}`"),
        ("a{3,2}", "invalid repeat count: `{3,2}`"),
        ("(a{100}){100}", "invalid repeat count"),
        ("[z-a]", "invalid character class range: `z-a`"),
        ("[a--b]", "invalid character class range: `a--`"),
        ("[[:foo:]]", "invalid character class range: `[:foo:]`"),
        (r"\8", r"invalid escape sequence: `\8`"),
        (r"\1", r"invalid escape sequence: `\1`"),
        (r"\u1234", r"invalid escape sequence: `\u`"),
        (r"\C", r"invalid escape sequence: `\C`"),
        (r"\Z", r"invalid escape sequence: `\Z`"),
        (r"\xzz", r"invalid escape sequence: `\xzz`"),
        ("a\\", "trailing backslash at end of expression"),
        ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
        ("(?!a)", "invalid or unsupported Perl syntax: `(?!`"),
        ("(?<=a)", "invalid or unsupported Perl syntax: `(?<`"),
        ("(?x)a b", "invalid or unsupported Perl syntax: `(?x`"),
        ("(?P<n>a)(?P<n>b)", "duplicate"),
        ("(?P<a-b>c)", "invalid named capture: `(?P<a-b>`"),
    ] {
        let text = error(pattern);
        assert!(text.starts_with("error parsing regexp: ") && text.contains(reason), "{pattern}: {text}");
    }
}

#[test]
fn differences_between_the_languages_have_the_meaning_of_go() {
    for (pattern, matches, fails) in [
        ("a.b", "a\nb", "ab"),
        (r"\d", "7", "٣"),
        (r"\w+", "az_9", "é"),
        (r"\W", "é", "e"),
        (r"[\w.]+", "a.b", "a-b"),
        (r"[\D]", "x", "5"),
        (r"\s", "\t", "\u{a0}"),
        (r"[a&&b]+", "a&b", "c"),
        ("[a[b]", "[", "]"),
        ("[]a]", "]", "b"),
        ("[^]a]", "b", "]"),
        ("[a-]", "-", "b"),
        (r"\Qa.b*\E+", "a.b**", "axb*"),
        (r"\Q(", "(", ""),
        (r"\<a\>", "<a>", "a"),
        (r"\_\-", "_-", ""),
        (r"\101\0", "A\0", "A"),
        (r"\x41\x{e9}", "Aé", "A"),
        ("a{,2}", "a{,2}", "aa"),
        ("a{01}", "a{01}", "a"),
        ("a{2}", "aa", "a"),
        (r"\p{Greek}\P{^Greek}\pL", "αβγ", "abc"),
        (r"\p{^Greek}", "a", "α"),
        ("[[:alpha:]_]+", "a_b", "a1"),
        ("[[:^alpha:]]", "1", "a"),
        ("(?i)é+", "éÉ", "e"),
        ("(?i:k)", "\u{212a}", "x"),
        ("(?U)a*b", "aab", "c"),
        (r"a\b b", "a b", "ab"),
        (r"\Aa\z", "a", "b"),
        ("(?P<one>a)(?<two>b)", "ab", "a"),
        ("a|", "", "b"),
        ("#a b~&", "#a b~&", "#ab~&"),
        ("]}", "]}", "]"),
        ("(?-s).", "a", "\n"),
        ("a(?:b|)c", "ac", "abbc"),
    ] {
        let regex = compile(pattern).unwrap();
        assert!(regex.is_match(matches), "{pattern} on {matches}");
        assert!(!regex.is_match(fails), "{pattern} on {fails}");
        let pattern = Pattern::new(pattern).unwrap();
        assert!(pattern.is_match(matches) && !pattern.is_match(fails), "{pattern:?}");
    }
}

#[test]
fn anchors_hold_for_the_whole_pattern() {
    assert!(!compile("a|b").unwrap().is_match("ab"));
    assert!(compile("a)(b").is_err());
}

#[test]
fn sizes_are_bounded() {
    let long = format!(".{}", "a".repeat(MAX_PATTERN_BYTES));
    assert_eq!(error(&long), PatternError::TooLong(MAX_PATTERN_BYTES + 1).to_string());
    assert!(compile(&"(".repeat(5_000)).is_err());
    let deep = format!("{}a{}", "(".repeat(5_000), ")".repeat(5_000));
    assert!(compile(&deep).is_err());
    assert_eq!(compile(&r"[\pL\pN]{900}".repeat(10)).unwrap_err(), PatternError::ProgramTooLarge);
}

#[test]
fn lists_of_names_need_no_engine() {
    let names: Vec<String> = (0..20_000).map(|i| format!("deployment-7c9d8f6b5d-{i:05}.x")).collect();
    let escaped = names.join("|").replace('.', "\\.");
    for (pattern, before, after) in
        [(escaped.clone(), "", ""), (format!("({escaped})"), "", ""), (format!("a-({escaped})\\.b"), "a-", ".b")]
    {
        let pattern = Pattern::new(&pattern).unwrap();
        assert!(pattern.regex.is_none());
        assert_eq!(pattern.shape.set().unwrap().len(), names.len());
        assert!(names.iter().all(|name| pattern.is_match(&format!("{before}{name}{after}"))));
        assert!(!pattern.is_match("") && !pattern.is_match("deployment-7c9d8f6b5d-00001yx"));
    }
    // A list of names followed by `.*` has a shape as well.
    let some = Pattern::new(&format!("({}).*", names[..3_000].join("|"))).unwrap();
    assert!(some.is_match("deployment-7c9d8f6b5d-02999.xyz") && !some.is_match("deployment-7c9d8f6b5d-03000.x"));
    for none in ["(a", "a)", "(a\\)", "(a|b", "a|b)", "(a)(b", "a\\"] {
        assert!(Pattern::new(none).is_err(), "{none}");
    }
    for (pattern, set) in
        [("", "|"), ("a|", "|a"), ("(a|b)", "a|b"), ("x(a|b)y", "xay|xby"), ("(a)|b", "a|b"), ("a|(b)", "a|b")]
    {
        assert_eq!(Pattern::new(pattern).unwrap().shape.set().unwrap().join("|"), set.strip_suffix('|').unwrap_or(set));
    }
}

#[test]
fn unclosed_brackets_are_parsed_in_linear_time() {
    for text in ["{", "{1,", "[[:", "[:", "(?", "\\Q", "\\p{"] {
        let _ = Pattern::new(&text.repeat(MAX_PATTERN_BYTES / text.len()));
        let _ = Pattern::new(&format!("[{}", text.repeat(MAX_PATTERN_BYTES / text.len() - 1)));
    }
}

#[test]
fn shapes_are_recognised() {
    let shape = |pattern: &str| Shape::clone(&Pattern::new(pattern).unwrap().shape);
    assert_eq!(shape(".*"), Shape::Any);
    assert_eq!(shape("(.+)"), Shape::NotEmpty);
    assert_eq!(shape("(?:a|b(c|d)?)"), Shape::Set(["a", "b", "bc", "bd"].map(str::to_owned).to_vec()));
    assert_eq!(shape("").set().unwrap(), [""]);
    for parts in ["a.*", ".*a", "a.+b", ".*a.*", "a.*b.*c", "(a).*(b.*)?c"] {
        assert_eq!(matches!(shape(parts), Shape::Glob(_)), !parts.contains('?'), "{parts}");
    }
    std::assert_matches!(shape("a.*|.*b|c"), Shape::OneOf(_));
    assert_eq!(shape("ab[0-9]+cd"), Shape::Other { prefix: "ab".into(), suffix: "cd".into() });
    assert_eq!(shape("(?-s)a.*"), Shape::Other { prefix: "a".into(), suffix: String::new() });
}

/// Generates patterns with few letters, so that strings with the same letters are likely to match.
fn patterns() -> impl Strategy<Value = String> {
    let atom = prop_oneof![
        "[abé\n]{1,3}".prop_map(|text| text),
        Just(".*".to_owned()),
        Just(".+".to_owned()),
        Just(".".to_owned()),
        Just("[ab]".to_owned()),
        Just("[^a]".to_owned()),
        Just("\\n".to_owned()),
        Just("(?i:A)".to_owned()),
    ];
    atom.prop_recursive(3, 24, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 1..4).prop_map(|parts| parts.concat()),
            prop::collection::vec(inner.clone(), 1..4).prop_map(|parts| format!("({})", parts.join("|"))),
            (inner, prop_oneof![Just("?"), Just("*"), Just("{1,2}")]).prop_map(|(part, op)| format!("(?:{part}){op}")),
        ]
    })
}

proptest! {
    #[test]
    fn shapes_agree_with_the_engine(pattern in patterns(), texts in prop::collection::vec("[abAé\n]{0,6}", 1..20)) {
        let plain = regex::Regex::new(&format!("^(?s:{pattern})$")).unwrap();
        let tested = Pattern::new(&pattern).unwrap();
        for text in &texts {
            prop_assert_eq!(tested.is_match(text), plain.is_match(text), "{:?} on {:?}", &tested, text);
            if plain.is_match(text) {
                prop_assert!(text.starts_with(tested.shape().prefix()), "{:?} on {:?}", &tested, text);
            }
        }
    }

    #[test]
    fn any_pattern_is_compiled_or_rejected(pattern in r"[a\\\[\](){}?*+|^$.,:<>=!&~#0-9PQEpdx\-é ]{0,24}") {
        if let Ok(regex) = compile(&pattern) {
            let tested = Pattern::new(&pattern).unwrap();
            for text in ["", "a", "1", "é", &pattern] {
                prop_assert_eq!(tested.is_match(text), regex.is_match(text));
            }
        }
    }

    #[test]
    fn quoted_text_matches_itself(text in "[^\\\\]{0,20}") {
        let pattern = format!(r"\Q{text}\E");
        prop_assert!(compile(&pattern).unwrap().is_match(&text));
    }
}

#[test]
fn kept_patterns_match_like_new_ones_and_are_limited() {
    for number in (0..3 * KEPT.0).flat_map(|number| [number; 2]) {
        let pattern = Pattern::new(&format!("a+{number}b+")).unwrap();
        assert!(pattern.is_match(&format!("aa{number}b")) && !pattern.is_match(&format!("aa{}b", number + 1)));
        assert!(COMPILED.lock().len() <= KEPT.0);
    }
    Pattern::new(".{900}x+").unwrap();
    assert!(!COMPILED.lock().contains_key(".{900}x+"));
}
