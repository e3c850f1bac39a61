//! Gives tools names that every provider accepts, and gives their calls the client's names back.
//!
//! Only Responses have namespaces, and Claude Code's names for MCP tools can be too long for `OpenAI`.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_base::text::sip_hash;

use super::answer::{Block, Kind};
use super::prompt::{Content, Prompt, ToolChoice};
use super::tool::{BUILT_IN_NAMESPACE, ToolKind, ToolName};

/// The client's tools by the provider's names for them, without those that are the same for both.
#[derive(Default)]
pub(super) struct ClientTools(BTreeMap<String, ClientTool>);

struct ClientTool {
    namespace: String,
    name: String,
    kind: ToolKind,
}

impl ClientTools {
    /// Renames the tools of a prompt, and all that refers to them.
    pub(super) fn rename(prompt: &mut Prompt<'_>) -> Self {
        let mut taken = BTreeSet::new();
        if prompt.tools.iter().any(|tool| !is_portable(&tool.name)) {
            let portable = prompt.tools.iter().filter(|tool| is_portable(&tool.name));
            taken.extend(portable.map(|tool| tool.name.name.to_string()));
        }
        let mut renamed = BTreeMap::new();
        let mut tools = BTreeMap::new();
        for tool in &mut prompt.tools {
            let own = tool.name.clone();
            if !is_portable(&own) {
                let name = portable_name(&own, &taken);
                taken.insert(name.clone());
                renamed.insert(own.clone(), name.clone());
                tool.name.name = name.into();
            } else if matches!(tool.kind, ToolKind::Function) {
                continue;
            }
            let original =
                ClientTool { namespace: own.namespace.into(), name: own.name.into(), kind: tool.kind };
            tools.insert(tool.name.name.to_string(), original);
        }
        let parts = prompt.turns.iter_mut().flat_map(|turn| &mut turn.parts);
        let called = parts.filter_map(|part| match &mut part.content {
            Content::Call(call) => Some(&mut call.name),
            _ => None,
        });
        let chosen = match &mut prompt.tool_choice {
            Some(ToolChoice::Named(name)) => Some(name),
            _ => None,
        };
        for name in called.chain(chosen).filter(|name| !is_portable(name)) {
            let known = renamed.get(name).cloned();
            name.name = known.unwrap_or_else(|| portable_name(name, &BTreeSet::new())).into();
        }
        Self(tools)
    }

    /// Until its arguments begin, a provider may still continue or repeat the name of a call.
    pub(super) fn restore(&self, blocks: &mut [Block], are_names_final: bool) {
        if self.0.is_empty() {
            return;
        }
        for call in blocks.iter_mut().filter(|block| block.kind == Kind::Call && block.tool.is_none()) {
            if (are_names_final || !call.text.is_empty())
                && let Some(tool) = self.0.get(&call.name)
            {
                call.name.clone_from(&tool.name);
                call.namespace.clone_from(&tool.namespace);
                call.tool = Some(tool.kind);
            }
        }
    }
}

/// A name that no provider accepts is left for the provider to refuse.
fn is_portable(ToolName { namespace, name }: &ToolName<'_>) -> bool {
    namespace.is_empty() && is_accepted(name) || name.len() > CLIENT_NAME_BYTES_MAX
}

fn is_accepted(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX && name.chars().all(is_accepted_letter)
}

fn is_accepted_letter(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-')
}

/// Is the same in every turn, so that the provider's cache stays valid.
fn portable_name(ToolName { namespace, name }: &ToolName<'_>, taken: &BTreeSet<String>) -> String {
    // `functions` is the default namespace, and OpenAI puts a deferred function into one of its own name.
    let joined = if ["", "functions", BUILT_IN_NAMESPACE, name].contains(namespace) {
        name.to_string()
    } else {
        format!("{}__{name}", namespace.trim_end_matches('_'))
    };
    if is_accepted(&joined) && !taken.contains(&joined) {
        return joined;
    }
    let hash = sip_hash((namespace, name)) as u32;
    let ascii = joined.replace(|letter| !is_accepted_letter(letter), "_");
    if ascii.len() <= KEPT_START_BYTES + KEPT_END_BYTES {
        return format!("{ascii}_{hash:08x}");
    }
    format!("{}_{hash:08x}_{}", &ascii[..KEPT_START_BYTES], &ascii[ascii.len() - KEPT_END_BYTES..])
}

const NAME_BYTES_MAX: usize = 64;
const KEPT_START_BYTES: usize = 18;
/// The end of a name says what the tool does.
const KEPT_END_BYTES: usize = 36;
/// Twice what Anthropic accepts.
pub(super) const CLIENT_NAME_BYTES_MAX: usize = 256;
