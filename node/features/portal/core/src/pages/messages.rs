//! The pages that only say something: sign-in, and errors.

use askama::Template;
use askama::filters::HtmlSafe;

use super::Shell;
use super::parts::{Link, Tone};
use crate::route::Route;
use crate::view::{ErrorPage, Frame, SignInPage};

#[derive(Template)]
#[template(path = "message.html")]
struct MessageHtml<'a> {
    text: &'a str,
    link: Option<Link>,
    request_id: Option<&'a str>,
}

impl HtmlSafe for MessageHtml<'_> {}

impl SignInPage<'_> {
    pub fn render(&self, frame: &Frame) -> String {
        let mut shell =
            Shell::new(frame, None, if self.is_signed_out { "You are signed out" } else { "Sign in" }, "");
        if let Some(failure) = self.failure {
            shell.notify(Tone::Bad, "alert", failure);
        }
        let text = match self.start {
            Some(_) => "Use your organisation’s account to read the APIs, get keys and see your usage.",
            None => {
                "To sign in, open this portal from the service that it belongs to. A session lasts one hour."
            }
        };
        let link = self.start.map(|target| Link { target: target.to_owned(), text: "Sign in".to_owned() });
        shell.render(&MessageHtml { text, link, request_id: None })
    }
}

impl ErrorPage<'_> {
    pub fn render(&self, frame: &Frame) -> String {
        let heading = match self.status {
            401 => "You are not signed in",
            403 => "Not permitted",
            404 | 410 => "Not found",
            409 => "Not possible",
            429 => "Too many requests",
            400..500 => "The request is not valid",
            503 | 504 => "Not available at the moment",
            _ => "Something went wrong",
        };
        let link = Some(Link::to(&Route::Home, "Go to the start page"));
        Shell::new(frame, None, heading, "").render(&MessageHtml {
            text: self.message,
            link,
            request_id: self.request_id,
        })
    }
}
