//! A number that gateways are told with each response, computed from the tokens that the response used.

/// What is told, and under which name.
#[derive(Clone, Debug, PartialEq)]
pub struct UsageReport {
    /// The namespace of the dynamic metadata.
    pub namespace: String,
    pub name: String,
    pub amount: UsageAmount,
    /// Nothing is told if this does not hold.
    pub condition: UsageCondition,
}

/// A count of tokens that a model server reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UsageField {
    PromptTokens,
    CompletionTokens,
    TotalTokens,
    /// Prompt tokens that the engine had in its cache.
    CachedTokens,
}

/// An expression whose value is a number.
#[derive(Clone, Debug, PartialEq)]
pub enum UsageAmount {
    Number(f64),
    Field(UsageField),
    Computed(Arithmetic, Box<[Self; 2]>),
    /// Without its fraction.
    Whole(Box<Self>),
    /// The first amount if the condition holds, else the second.
    Chosen(Box<UsageCondition>, Box<[Self; 2]>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

/// An expression that holds or does not.
#[derive(Clone, Debug, PartialEq)]
pub enum UsageCondition {
    Always(bool),
    Has(UsageField),
    Compared(UsageComparison, Box<[UsageAmount; 2]>),
    Not(Box<Self>),
    Both(Box<[Self; 2]>),
    Either(Box<[Self; 2]>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UsageComparison {
    Equal,
    Different,
    Less,
    AtMost,
    More,
    AtLeast,
}

impl UsageReport {
    /// What to tell of a response whose tokens `known` returns; `None` if that is 0 or nothing.
    pub fn value(&self, known: &dyn Fn(UsageField) -> Option<u64>) -> Option<f64> {
        let holds = self.condition.holds(known)?;
        let value = self.amount.value(known).filter(|_| holds)?.trunc();
        Some(value).filter(|value| value.is_finite() && *value != 0.0)
    }
}

impl UsageField {
    /// As in llm-d-router, a count that the server did not report is 0, except for cached tokens.
    fn value(self, known: &dyn Fn(Self) -> Option<u64>) -> Option<f64> {
        #[expect(clippy::cast_precision_loss, reason = "far fewer than 2^52 tokens")]
        let found = known(self).map(|tokens| tokens as f64);
        match self {
            Self::PromptTokens | Self::CompletionTokens | Self::TotalTokens => {
                Some(found.unwrap_or_default())
            }
            Self::CachedTokens => found,
        }
    }
}

impl UsageAmount {
    /// `None` if it reads a count that is missing.
    fn value(&self, known: &dyn Fn(UsageField) -> Option<u64>) -> Option<f64> {
        Some(match self {
            Self::Number(number) => *number,
            Self::Field(field) => field.value(known)?,
            Self::Computed(arithmetic, operands) => {
                let [one, other] = &**operands;
                let (one, other) = (one.value(known)?, other.value(known)?);
                match arithmetic {
                    Arithmetic::Add => one + other,
                    Arithmetic::Subtract => one - other,
                    Arithmetic::Multiply => one * other,
                    Arithmetic::Divide => one / other,
                    Arithmetic::Remainder => one % other,
                }
            }
            Self::Whole(amount) => amount.value(known)?.trunc(),
            Self::Chosen(condition, amounts) => {
                let [first, second] = &**amounts;
                if condition.holds(known)? { first.value(known)? } else { second.value(known)? }
            }
        })
    }
}

impl UsageCondition {
    fn holds(&self, known: &dyn Fn(UsageField) -> Option<u64>) -> Option<bool> {
        Some(match self {
            Self::Always(holds) => *holds,
            Self::Has(field) => field.value(known).is_some(),
            Self::Compared(comparison, operands) => {
                let [one, other] = &**operands;
                let order = one.value(known)?.partial_cmp(&other.value(known)?)?;
                match comparison {
                    UsageComparison::Equal => order.is_eq(),
                    UsageComparison::Different => order.is_ne(),
                    UsageComparison::Less => order.is_lt(),
                    UsageComparison::AtMost => order.is_le(),
                    UsageComparison::More => order.is_gt(),
                    UsageComparison::AtLeast => order.is_ge(),
                }
            }
            Self::Not(condition) => !condition.holds(known)?,
            Self::Both(conditions) => {
                let [one, other] = &**conditions;
                one.holds(known)? && other.holds(known)?
            }
            Self::Either(conditions) => {
                let [one, other] = &**conditions;
                one.holds(known)? || other.holds(known)?
            }
        })
    }
}
