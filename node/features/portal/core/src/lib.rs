//! The sessions, forms and pages of the developer portal.
