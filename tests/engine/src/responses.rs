//! Serializes OpenAI responses, both non-streaming and as server-sent events.

use std::fmt::Write;

use serde::Serialize;

use super::counters::Finish;
use super::openai::{StreamUsage, TextApi};
use super::sequence::SequenceProgress;
use super::tokens::output_text;

/// The fields that all parts of one response share.
#[derive(Clone, Debug)]
pub struct ResponseHead {
    pub api: TextApi,
    pub id: String,
    /// Seconds since 1970.
    pub created: u64,
    pub model: String,
    /// Determines the text of each choice; see [`output_text`]. Choices of one prompt are adjacent.
    pub fingerprints: Vec<u64>,
    pub choices_per_prompt: usize,
    /// The length of each prompt.
    pub prompt_tokens: Vec<usize>,
}

/// A non-streaming response, with its fields in vLLM's order.
#[derive(Serialize)]
struct FullResponse<'a> {
    id: &'a str,
    object: &'static str,
    created: u64,
    model: &'a str,
    choices: Vec<CompletionChoice>,
    usage: UsageFields,
}

#[derive(Serialize)]
struct CompletionChoice {
    index: usize,
    #[serde(flatten)]
    content: ChoiceText,
    logprobs: (),
    finish_reason: Option<&'static str>,
    stop_reason: (),
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum ChoiceText {
    Text(String),
    Message { role: &'static str, content: String, tool_calls: [(); 0] },
}

#[derive(Serialize)]
struct UsageFields {
    prompt_tokens: usize,
    total_tokens: usize,
    completion_tokens: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    prompt_tokens_details: Option<PromptTokensDetails>,
}

#[derive(Serialize)]
struct PromptTokensDetails {
    cached_tokens: usize,
}

impl ResponseHead {
    /// Returns the body of a non-streaming response.
    pub fn full_body(&self, progress: &[SequenceProgress]) -> String {
        let object = match self.api {
            TextApi::Completions => "text_completion",
            TextApi::Chat => "chat.completion",
        };
        let choices = self.fingerprints.iter().zip(progress).enumerate();
        json(&FullResponse {
            id: &self.id,
            object,
            created: self.created,
            model: &self.model,
            choices: choices
                .map(|(index, (&text, progress))| self.choice(index, text, *progress))
                .collect(),
            usage: self.usage(progress),
        })
    }

    fn choice(
        &self,
        index: usize,
        fingerprint: u64,
        progress: SequenceProgress,
    ) -> CompletionChoice {
        let mut text = String::new();
        output_text(fingerprint, 0, progress.output_tokens as u64, &mut text);
        let content = match self.api {
            TextApi::Completions => ChoiceText::Text(text),
            TextApi::Chat => {
                ChoiceText::Message { role: "assistant", content: text, tool_calls: [] }
            }
        };
        let finish_reason = progress.finish.map(Finish::reason);
        CompletionChoice { index, content, logprobs: (), finish_reason, stop_reason: () }
    }

    /// Returns the usage. Cached tokens are summed over the prompts, and each prompt counts once
    /// however many choices it has.
    fn usage(&self, progress: &[SequenceProgress]) -> UsageFields {
        let completion_tokens = progress.iter().map(|progress| progress.output_tokens).sum();
        let first_choices = progress.iter().step_by(self.choices_per_prompt.max(1));
        let cached_tokens = first_choices.map(|progress| progress.cached_tokens).sum();
        let details = PromptTokensDetails { cached_tokens };
        let usage = UsageFields::new(self.prompt_tokens.iter().sum(), completion_tokens);
        UsageFields { prompt_tokens_details: Some(details), ..usage }
    }
}

impl UsageFields {
    fn new(prompt_tokens: usize, completion_tokens: usize) -> Self {
        let total_tokens = prompt_tokens + completion_tokens;
        Self { prompt_tokens, total_tokens, completion_tokens, prompt_tokens_details: None }
    }
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("strings and numbers have a JSON form")
}

/// Writes the events of one stream.
#[derive(Debug)]
pub struct Events {
    response: ResponseHead,
    usage: StreamUsage,
    /// The start of every event, up to its choices.
    event_prefix: String,
    /// The number of tokens written for each choice.
    written: Vec<usize>,
}

impl Events {
    pub fn new(response: ResponseHead, usage: StreamUsage) -> Self {
        let object = match response.api {
            TextApi::Completions => "text_completion",
            TextApi::Chat => "chat.completion.chunk",
        };
        let (id, model) = (json(&response.id), json(&response.model));
        let created = response.created;
        let event_prefix = format!(
            "data: {{\"id\":{id},\"object\":\"{object}\",\"created\":{created},\"model\":{model},\
             \"choices\":["
        );
        Self { written: vec![0; response.fingerprints.len()], response, usage, event_prefix }
    }

    pub fn tokens_written(&self) -> usize {
        self.written.iter().sum()
    }

    /// Appends one event per new token in `progress`, but at most `tokens_max` events.
    pub fn write(&mut self, progress: &[SequenceProgress], tokens_max: usize, events: &mut String) {
        let mut tokens_left = tokens_max;
        for (index, choice) in progress.iter().enumerate() {
            let written = self.written.get(index).copied().unwrap_or(usize::MAX);
            for token in (written..choice.output_tokens).take(tokens_left) {
                let finish = if token + 1 == choice.output_tokens { choice.finish } else { None };
                self.write_token(index, token, finish, events);
                tokens_left -= 1;
            }
        }
    }

    fn write_token(
        &mut self,
        index: usize,
        token: usize,
        finish: Option<Finish>,
        events: &mut String,
    ) {
        if let Some(written) = self.written.get_mut(index) {
            *written = token + 1;
        }
        let fingerprint = self.response.fingerprints.get(index).copied().unwrap_or(0);
        let mut text = String::new();
        output_text(fingerprint, token as u64, token as u64 + 1, &mut text);
        match self.response.api {
            TextApi::Completions => {
                let content = format!("\"text\":\"{text}\"");
                self.write_choice(index, token + 1, &content, finish, events);
            }
            TextApi::Chat => {
                if token == 0 {
                    let role = "\"delta\":{\"role\":\"assistant\",\"content\":\"\"}";
                    self.write_choice(index, 0, role, None, events);
                }
                let content = format!("\"delta\":{{\"content\":\"{text}\"}}");
                self.write_choice(index, token + 1, &content, finish, events);
            }
        }
    }

    /// Appends one event, with the choice's index, its number of tokens, and its text.
    fn write_choice(
        &self,
        index: usize,
        tokens: usize,
        content: &str,
        finish: Option<Finish>,
        events: &mut String,
    ) {
        let event_prefix = &self.event_prefix;
        let finish = json(&finish.map(Finish::reason));
        push(
            events,
            format_args!("{event_prefix}{{\"index\":{index},{content},\"logprobs\":null,"),
        );
        push(events, format_args!("\"finish_reason\":{finish}}}]"));
        if self.usage == StreamUsage::Everywhere {
            let prompt = index / self.response.choices_per_prompt.max(1);
            let prompt_tokens = self.response.prompt_tokens.get(prompt).copied().unwrap_or(0);
            let usage = json(&UsageFields::new(prompt_tokens, tokens));
            push(events, format_args!(",\"usage\":{usage}"));
        }
        events.push_str("}\n\n");
    }

    /// Appends the events that follow the last token.
    pub fn write_end(&self, progress: &[SequenceProgress], events: &mut String) {
        if self.usage != StreamUsage::Nowhere {
            let usage = json(&self.response.usage(progress));
            push(events, format_args!("{}],\"usage\":{usage}}}\n\n", self.event_prefix));
        }
        events.push_str("data: [DONE]\n\n");
    }
}

fn push(events: &mut String, text: std::fmt::Arguments<'_>) {
    events.write_fmt(text).expect("a String takes all text");
}
