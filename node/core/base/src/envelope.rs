//! How a request for a model is addressed and edited for one provider.

/// Where a provider expects the name of the model, and what surrounds the request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Envelope {
    /// The endpoint's path follows the provider's URL, and the body names the model.
    #[default]
    Plain,
    /// Chat completions on Vertex AI, where the name of a model begins with its publisher.
    VertexChat,
    /// Claude on Vertex AI: `rawPredict`.
    VertexMessages,
    /// Claude on Bedrock: `InvokeModel`.
    BedrockMessages,
    /// Azure's dated APIs, whose paths name the deployment.
    AzureDeployments { api_version: Box<str> },
}

/// What the operator changes in each request to one model.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ParameterEdits {
    /// The parameters to remove. A dot leads into an object.
    pub drop: Vec<Box<str>>,
    /// The parameters to replace or add, with their values in JSON.
    pub set: Vec<(Box<str>, Box<str>)>,
}
