//! The signed records of where requests were handled, and their verification.
