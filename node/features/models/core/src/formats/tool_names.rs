//! Shortens the names of tools that are too long for `OpenAI`'s formats, as Claude Code's names for MCP tools can be.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

use super::answer::{Block, Kind};
use super::prompt::{Content, Prompt, ToolChoice};
use crate::json::{Json, Quoted};

/// The long names of a request, each with its short one as a JSON string.
#[derive(Default)]
pub(super) struct ShortNames(BTreeMap<String, String>);

/// The client's names by those that the provider has.
#[derive(Default)]
pub(super) struct LongNames(BTreeMap<String, String>);

impl ShortNames {
    pub(super) fn of(prompt: &mut Prompt<'_>) -> Self {
        let mut names = BTreeMap::new();
        for_each_name(prompt, |name| {
            let long = name.escaped();
            if (NAME_BYTES_MAX + 1..=LONG_NAME_BYTES_MAX).contains(&long.len())
                && long.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
            {
                names.insert(long.to_owned(), Quoted(&shortened(long)).to_string());
            }
        });
        Self(names)
    }

    pub(super) fn apply<'a>(&'a self, mut prompt: Prompt<'a>) -> Prompt<'a> {
        if !self.0.is_empty() {
            for_each_name(&mut prompt, |name| {
                if let Some(short) = self.0.get(name.escaped()) {
                    *name = Json::NULL.or(short);
                }
            });
        }
        prompt
    }

    pub(super) fn reversed(&self) -> LongNames {
        LongNames(
            self.0.iter().map(|(long, short)| (short.trim_matches('"').to_owned(), long.clone())).collect(),
        )
    }
}

impl LongNames {
    /// Until its arguments begin, a provider may still continue or repeat the name of a call.
    pub(super) fn restore(&self, blocks: &mut [Block], are_names_final: bool) {
        if self.0.is_empty() {
            return;
        }
        for call in blocks.iter_mut().filter(|block| block.kind == Kind::Call) {
            if (are_names_final || !call.text.is_empty())
                && let Some(long) = self.0.get(&call.name)
            {
                call.name.clone_from(long);
            }
        }
    }
}

fn for_each_name<'a>(prompt: &mut Prompt<'a>, mut visit: impl FnMut(&mut Json<'a>)) {
    for tool in &mut prompt.tools {
        visit(&mut tool.name);
    }
    for part in prompt.turns.iter_mut().flat_map(|turn| &mut turn.parts) {
        if let Content::Call(call) = &mut part.content {
            visit(&mut call.name);
        }
    }
    if let Some(ToolChoice::Named(name)) = &mut prompt.tool_choice {
        visit(name);
    }
}

/// Keeps more of the end, which says what the tool does. `long` is ASCII.
fn shortened(long: &str) -> String {
    let mut hasher = DefaultHasher::new();
    hasher.write(long.as_bytes());
    format!("{}_{:08x}_{}", &long[..18], hasher.finish() as u32, &long[long.len() - 36..])
}

const NAME_BYTES_MAX: usize = 64;
/// Twice what Anthropic accepts.
const LONG_NAME_BYTES_MAX: usize = 256;
