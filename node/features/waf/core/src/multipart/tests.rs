//! Tests of uploads, each with its body split in many ways.

use super::*;

const FILE: &str = "--b1\r\nContent-Disposition: form-data; name=\"f\"; filename=\"a.txt\"\r\n\r\n";
const FIELD: &str = "--b1\r\nContent-Disposition: form-data; name=\"note\"\r\n\r\n";

fn upload(parameters: &str, waf: &Waf) -> Result<Upload, WafResult> {
    Upload::new(&Headers::from_iter([("content-type", &*format!("multipart/form-data; {parameters}"))]), waf)
}

/// Returns what engines get, without boundaries. The whole body must be released, and nothing before its inspection.
fn inspected_in_pieces(body: &str, waf: &Waf, piece_bytes: usize) -> Result<String, WafResult> {
    let mut upload = upload("boundary=b1", waf)?;
    let mut seen = String::new();
    let mut released = Vec::new();
    for piece in body.as_bytes().chunks(piece_bytes) {
        upload.push(piece)?;
        released.extend(upload.release());
        assert!(!String::from_utf8_lossy(&released).contains("secret") || seen.contains("secret"));
        while let Some(batch) = upload.take_batch()? {
            seen += str::from_utf8(&batch.body).unwrap();
        }
    }
    released.extend(upload.release());
    assert!(released.len() < body.len());
    upload.finish()?;
    released.extend(upload.release());
    assert_eq!(released, body.as_bytes());
    let seen = seen.replace(&format!("--{BOUNDARY}--\r\n"), "").replace(&format!("--{BOUNDARY}\r\n"), "");
    Ok(seen.replace("Content-Disposition: form-data; ", "").replace("\r\n", "|"))
}

fn inspected(body: &str, waf: &Waf) -> Result<String, WafResult> {
    let whole = inspected_in_pieces(body, waf, body.len());
    for piece_bytes in 1..20 {
        assert_eq!(inspected_in_pieces(body, waf, piece_bytes), whole, "{piece_bytes} {body:?}");
    }
    whole
}

#[test]
fn fields_and_file_names_are_inspected_but_no_contents() {
    let body = format!("{FILE}--b\r\n-- a--b1x\r\n\r\n{FIELD}secret\nnote\r\n{FIELD}\r\n--b1--\r\n");
    assert_eq!(
        inspected(&body, &Waf::DEFAULT).unwrap(),
        r#"name="f"; filename="a.txt"|||name="note"||secret |note|name="note"|||"#
    );
}

#[test]
fn contents_of_a_file_are_not_held() {
    let mut upload = upload("boundary=b1", &Waf::DEFAULT).unwrap();
    upload.push(FILE.as_bytes()).unwrap();
    assert!(upload.take_batch().unwrap().is_some());
    for _ in 0..100 {
        upload.push(&[b'-'; 10_000]).unwrap();
        upload.release();
        assert!(upload.held_bytes() < 10);
    }
}

#[test]
fn spellings_of_clients_are_read() {
    for parameters in
        ["boundary=\"b 1\"", "charset=UTF-8;boundary=--geckoformboundary1", "boundary=a=b; charset=utf-8;"]
    {
        assert!(upload(parameters, &Waf::DEFAULT).is_ok(), "{parameters}");
    }
    let dotnet = "--b1\r\nContent-Type: a/b\r\nContent-Disposition: form-data; name=f; \
        filename=\"=?utf-8?B?w6QudHh0?=\"; filename*=utf-8''%C3%A4.txt\r\n\r\n1\r\n--b1--";
    assert_eq!(
        inspected(dotnet, &Waf::DEFAULT).unwrap(),
        r#"name="f"; filename="ä.txt"|Content-Type: a/b|||"#
    );
    for empty in ["--b1--\r\n", "--b1\r\n\r\n--b1--\r\n", "\r\n--b1--"] {
        assert_eq!(inspected(empty, &Waf::DEFAULT).unwrap(), "");
    }
}

#[test]
fn engine_sees_only_the_charsets_that_change_a_field() {
    for (names, charset, is_seen) in
        [("", "\"UTF-8\"", false), ("", "utf-7", true), ("; filename=a", "utf-7", false)]
    {
        let head = format!(
            "Content-Type: text/plain; charset={charset}\r\nContent-Disposition: form-data; name=f{names}"
        );
        let seen = inspected(&format!("--b1\r\n{head}\r\n\r\n1\r\n--b1--"), &Waf::DEFAULT).unwrap();
        assert_eq!((seen.contains("text/plain"), seen.contains("charset")), (true, is_seen), "{seen}");
    }
}

#[test]
fn part_that_some_backend_takes_for_a_field_is_inspected() {
    for names in [
        "filename=\"\"",
        "filename=\" \"",
        "filename*=utf-8''a",
        "filename=a; filename*=utf-8''",
        "filename=\"=?utf-8?B??=\"",
        "filename=a\r\nContent-Type: multipart/form-data; boundary=c",
        "filename=a\r\nContent-Type: multipart/mixed",
    ] {
        let body = format!("--b1\r\nContent-Disposition: form-data; name=f; {names}\r\n\r\nsecret\r\n--b1--");
        assert!(inspected(&body, &Waf::DEFAULT).unwrap().contains("secret"), "{names}");
    }
}

#[test]
fn what_backends_read_differently_is_refused() {
    let heads = [
        "name=a; name=b",
        "name=a'; filename=b",
        "name=a; FILENAME=b",
        "name=a; filename =b",
        r#"name="a\\"; filename="b""#,
        "name=a;\r\n filename=b",
        "name=a\nX: ; filename=b",
        "name=a; filename=b\r\nContent-Disposition: form-data; name=a",
        "name=a; filename=b; filename*=utf-16''a",
    ];
    let heads =
        heads.map(|names| format!("--b1\r\nContent-Disposition: form-data; {names}\r\n\r\n1\r\n--b1--"));
    let bodies = [
        format!("{FILE}1\n{FIELD}2\r\n--b1--"),
        format!("{FILE}1{FIELD}2\r\n--b1--"),
        format!("{FILE}{FIELD}2\r\n--b1--"),
        format!("{FILE}1\r\n--b1 \r\n2\r\n--b1--"),
        format!("{FILE}1\r\n--b1--\r\n{FIELD}2"),
        format!("a=1&{FILE}1\r\n--b1--"),
        format!("{FILE}1\r\n{FIELD}2"),
        format!("{FIELD}--{BOUNDARY}\r\n--b1--"),
    ];
    for body in heads.iter().chain(&bodies) {
        assert_eq!(inspected(body, &Waf::DEFAULT), Err(WafResult::Unreadable), "{body:?}");
    }
    for parameters in
        ["boundary=a; boundary=b", "boundary=\"boundary=a\"", "boundary=a,b", "boundary=", "a=1; boundary=b"]
    {
        assert!(upload(parameters, &Waf::DEFAULT).is_err(), "{parameters}");
    }
}

#[test]
fn fields_share_one_limit_unless_they_are_skipped() {
    let body = format!("{FIELD}123\r\n{FILE}1234567\r\n{FIELD}456\r\n--b1--");
    let limited = |bytes| Waf { body_bytes_max: Some(bytes), ..Waf::DEFAULT };
    assert!(inspected(&body, &limited(6)).is_ok());
    assert_eq!(inspected(&body, &limited(5)), Err(WafResult::TooLarge));
    let skip_fields = ["form:note", "file:f"].map(|field| field.parse().unwrap()).into();
    assert_eq!(
        inspected(&body, &Waf { skip_fields, ..limited(1) }).unwrap(),
        r#"name="note"|||name="f"; filename="file"|||name="note"|||"#
    );
}
