//! Counts of tokens, audio and images, which are never translated.

use super::*;
use crate::Endpoint::{ImageEdits, ImageGenerations, MessageTokens, Speech, Transcriptions};

fn form(fields: &[(&str, &str)]) -> String {
    let part = |(parameters, content): &(&str, &str)| {
        format!("--b\r\nContent-Disposition: form-data; {parameters}\r\n\r\n{content}\r\n")
    };
    fields.iter().map(part).chain(["--b--\r\n".to_owned()]).collect()
}

#[test]
fn count_is_free_and_estimated_only_if_no_target_has_the_endpoint() {
    let sent = send(MessageTokens, Anthropic, &body("")).unwrap();
    assert_eq!(value(&sent.body), json!({ "model": "large", "messages": value(body(""))["messages"] }));
    assert_eq!(
        deliver(sent.reader, r#"{"input_tokens":9}"#),
        (br#"{"input_tokens":9}"#.to_vec(), Ok(Tokens::default()))
    );

    let request = ModelRequest::parse(MessageTokens, body("")).unwrap();
    let unserved = request.for_target(&target(OpenAi), NOW).err().unwrap();
    assert_eq!(
        value(request.estimated_count(&unserved).unwrap()),
        json!({ "input_tokens": 2, "estimated": true })
    );
    assert_eq!(request.estimated_count(&ApiError::unknown_alias("chat")), None);
}

#[test]
fn form_is_written_anew_with_the_model_of_the_target() {
    let file = "RIFF\n--b\nContent-Disposition: form-data; name=\"model\"\n\nother";
    let body = form(&[
        (r#"name="file"; filename="a;\b.wav""#, file),
        ("name=model", "chat"),
        (r#"name="store""#, "true"),
    ]);
    let sent = send(Transcriptions, OpenAi, &body).unwrap();
    let boundary = sent.content_type.strip_prefix("multipart/form-data; boundary=").unwrap();
    let file_head = "name=\"file\"; filename=\"a__b.wav\"\r\nContent-Type: application/octet-stream";
    let expected =
        form(&[(r#"name="model""#, "large"), (file_head, "FILE")]).replace("--b", &format!("--{boundary}"));
    assert_eq!(String::from_utf8(sent.body).unwrap(), expected.replace("FILE", file));
    assert!(send(Transcriptions, Anthropic, &body).is_err());
}

#[test]
fn form_is_checked_like_json() {
    for (parameters, content, param) in [
        (r#"name="model""#, "other", "model"),
        (r#"name="Model""#, "other", "Model"),
        (r#"name="svg[model]""#, "other", "model"),
        (r#"name="svg""#, r#"{"model":"other"}"#, "model"),
        (r#"name="images[][file_id]"; filename="a""#, "f1", "file_id"),
        (r#"name="previous_request_id"; filename="a""#, "r1", "previous_request_id"),
        (r#"name="file_url""#, "gs://bucket/a", "file_url"),
        (r#"name="stream""#, "yes", "stream"),
    ] {
        let body = form(&[(r#"name="model""#, "chat"), (parameters, content)]);
        assert_eq!(send(ImageEdits, OpenAi, &body).err().expect(parameters).param.unwrap(), param);
    }
    let whole = form(&[(r#"name="model""#, "chat"), (r#"name="background""#, "opaque")]);
    assert!(send(ImageEdits, OpenAi, &whole).is_ok());
    for end in 0..whole.len() - "\r\n".len() {
        assert_eq!(send(ImageEdits, OpenAi, &whole[..end]).err().unwrap().status, 400);
    }
}

#[test]
fn edit_of_an_image_is_not_stored() {
    let sent =
        send(ImageEdits, OpenAi, r#"{"model":"chat","prompt":"Blue","background":"opaque","store":true}"#)
            .unwrap();
    assert_eq!(
        value(sent.body),
        json!({ "model": "large", "prompt": "Blue", "background": "opaque", "store": false })
    );
}

#[test]
fn audio_passes_as_it_arrives_and_a_page_does_not() {
    let reader = |stated: &str| {
        let mut reader = send(Speech, OpenAi, r#"{"model":"chat","input":"Hello"}"#).unwrap().reader;
        reader.note_content_type(Some(stated.as_bytes()));
        reader
    };
    let mut audio = reader("audio/pcm");
    let mut output = Vec::new();
    audio.push(b"{ \xff", &mut output).unwrap();
    assert_eq!((audio.content_type(), audio.onset()), ("audio/pcm", Onset::Output));
    audio.fail(&mut output);
    assert!(audio.has_audio() && !audio.is_complete() && output == b"{ \xff");
    for (stated, body) in
        [("text/html", "<html>"), ("application/json", r#"{"error":{}}"#), ("audio/mpeg", "")]
    {
        assert!(matches!(deliver(reader(stated), body), (output, Err(_)) if output.is_empty()), "{stated}");
    }
}

#[test]
fn reported_usage_is_charged_whole_and_in_events() {
    let usage = r#""usage":{"input_tokens":30,"output_tokens":7}"#;
    for (endpoint, is_stream, body) in [
        (Transcriptions, false, format!(r#"{{"text":"a",{usage}}}"#)),
        (Transcriptions, true, format!(r#"{{"text":"a",{usage}}}"#)),
        (
            Transcriptions,
            true,
            format!("data: {{\"type\":\"transcript.text.done\",{usage}}}\n\ndata: [DONE]\n\n"),
        ),
        (ImageGenerations, false, format!(r#"{{"data":[],{usage}}}"#)),
        (ImageGenerations, true, format!("data: {{\"type\":\"image_generation.completed\",{usage}}}\n\n")),
    ] {
        let reader =
            send(endpoint, OpenAi, &format!(r#"{{"model":"chat","stream":{is_stream}}}"#)).unwrap().reader;
        assert_eq!(
            deliver(reader, &body).1,
            Ok(Tokens { input: 30, output: 7, ..Tokens::default() }),
            "{body}"
        );
    }
    let reader = || send(Transcriptions, OpenAi, r#"{"model":"chat"}"#).unwrap().reader;
    let by_duration = r#"{"text":"a","usage":{"type":"duration","seconds":2.5}}"#;
    assert_eq!(deliver(reader(), by_duration).1, Ok(Tokens { audio_seconds: 3, ..Tokens::default() }));
    assert_eq!(deliver(reader(), " Hello\n").0, b" Hello\n");
}
