//! ECVRF-EDWARDS25519-SHA512-TAI of RFC 9381: a keyed hash whose one result for an input can be proven.

use aws_lc_rs::digest::SHA512;
use curve25519_dalek::edwards::{CompressedEdwardsY, EdwardsPoint};
use curve25519_dalek::scalar::{Scalar, clamp_integer};

use crate::bytes::{first, hash};

pub(crate) type Proof = [u8; 80];
pub(crate) type Output = [u8; 64];

#[derive(Clone)]
pub(crate) struct SecretKey {
    scalar: Scalar,
    nonce_key: [u8; 32],
    public: [u8; 32],
}

impl SecretKey {
    /// Derives the key as RFC 8032 does.
    pub(crate) fn new(secret: &[u8; 32]) -> Self {
        let expanded: [u8; 64] = hash(&SHA512, &[secret]);
        let scalar = Scalar::from_bytes_mod_order(clamp_integer(first(&expanded)));
        Self { scalar, nonce_key: first(&expanded[32..]), public: encode(&EdwardsPoint::mul_base(&scalar)) }
    }

    pub(crate) fn public(&self) -> [u8; 32] {
        self.public
    }

    /// Returns the output for an input, at less than half the cost of a proof.
    pub(crate) fn evaluate(&self, input: &[u8]) -> Output {
        output(&(encode_to_curve(&self.public, input) * self.scalar))
    }

    /// Section 5.1.
    pub(crate) fn prove(&self, input: &[u8]) -> Proof {
        let point = encode_to_curve(&self.public, input);
        let gamma = point * self.scalar;
        let nonce = Scalar::from_bytes_mod_order_wide(&hash(&SHA512, &[&self.nonce_key, &encode(&point)]));
        let challenge =
            challenge(&self.public, &[point, gamma, EdwardsPoint::mul_base(&nonce), point * nonce]);
        let response = nonce + scalar_of(&challenge) * self.scalar;
        first(&[&encode(&gamma)[..], &challenge[..], &response.as_bytes()[..]].concat())
    }
}

/// Returns the output that a proof is for, if it is valid. Section 5.3, with validation of the key.
pub(crate) fn verify(public: &[u8; 32], input: &[u8], proof: &Proof) -> Option<Output> {
    let key = decode(public).filter(|key| !key.is_small_order())?;
    let gamma = decode(proof)?;
    let claimed: [u8; 16] = first(&proof[32..]);
    let response = Option::<Scalar>::from(Scalar::from_canonical_bytes(first(&proof[48..])))?;
    let point = encode_to_curve(public, input);
    let factor = scalar_of(&claimed);
    let of_base = EdwardsPoint::vartime_double_scalar_mul_basepoint(&factor, &-key, &response);
    let of_point = point * response - gamma * factor;
    (challenge(public, &[point, gamma, of_base, of_point]) == claimed).then(|| output(&gamma))
}

/// Section 5.4.1.1.
fn encode_to_curve(public: &[u8; 32], input: &[u8]) -> EdwardsPoint {
    let attempt = |counter: u8| {
        let candidate: [u8; 32] = hash(&SHA512, &[&[SUITE, 1], public, input, &[counter, 0]]);
        decode(&candidate).filter(|point| !point.is_small_order()).map(|point| point.mul_by_cofactor())
    };
    (0..=u8::MAX).find_map(attempt).expect("each of 256 attempts succeeds with a probability of a half")
}

/// Section 5.4.3.
fn challenge(public: &[u8; 32], points: &[EdwardsPoint; 4]) -> [u8; 16] {
    hash(&SHA512, &[&[SUITE, 2], public, points.each_ref().map(encode).as_flattened(), &[0]])
}

/// Section 5.2.
fn output(gamma: &EdwardsPoint) -> Output {
    hash(&SHA512, &[&[SUITE, 3], &encode(&gamma.mul_by_cofactor()), &[0]])
}

fn scalar_of(challenge: &[u8; 16]) -> Scalar {
    Scalar::from(u128::from_le_bytes(*challenge))
}

fn encode(point: &EdwardsPoint) -> [u8; 32] {
    point.compress().to_bytes()
}

/// Decodes the point in the first 32 bytes.
fn decode(bytes: &[u8]) -> Option<EdwardsPoint> {
    CompressedEdwardsY(first(bytes)).decompress_rfc8032()
}

const SUITE: u8 = 3;

#[cfg(test)]
mod tests {
    use graticule_node_base::text::from_hex;

    use super::*;

    /// Examples 16 to 18 of RFC 9381: the input, and then the secret key, public key, proof and output.
    const EXAMPLES: [(&[u8], [&str; 4]); 3] = [
        (
            b"",
            [
                "9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60",
                "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a",
                "8657106690b5526245a92b003bb079ccd1a92130477671f6fc01ad16f26f723f26f8a57ccaed74ee1b190bed1f479d97\
                 27d2d0f9b005a6e456a35d4fb0daab1268a1b0db10836d9826a528ca76567805",
                "90cf1df3b703cce59e2a35b925d411164068269d7b2d29f3301c03dd757876ff\
                 66b71dda49d2de59d03450451af026798e8f81cd2e333de5cdf4f3e140fdd8ae",
            ],
        ),
        (
            b"\x72",
            [
                "4ccd089b28ff96da9db6c346ec114e0f5b8a319f35aba624da8cf6ed4fb8a6fb",
                "3d4017c3e843895a92b70aa74d1b7ebc9c982ccf2ec4968cc0cd55f12af4660c",
                "f3141cd382dc42909d19ec5110469e4feae18300e94f304590abdced48aed5933bf0864a62558b3ed7f2fea45c92a465\
                 301b3bbf5e3e54ddf2d935be3b67926da3ef39226bbc355bdc9850112c8f4b02",
                "eb4440665d3891d668e7e0fcaf587f1b4bd7fbfe99d0eb2211ccec90496310eb\
                 5e33821bc613efb94db5e5b54c70a848a0bef4553a41befc57663b56373a5031",
            ],
        ),
        (
            b"\xaf\x82",
            [
                "c5aa8df43f9f837bedb7442f31dcb7b166d38535076f094b85ce3a2e0b4458f7",
                "fc51cd8e6218a1a38da47ed00230f0580816ed13ba3303ac5deb911548908025",
                "9bc0f79119cc5604bf02d23b4caede71393cedfbb191434dd016d30177ccbf8096bb474e53895c362d8628ee9f9ea3c0\
                 e52c7a5c691b6c18c9979866568add7a2d41b00b05081ed0f58ee5e31b3a970e",
                "645427e5d00c62a23fb703732fa5d892940935942101e456ecca7bb217c61c45\
                 2118fec1219202a0edcf038bb6373241578be7217ba85a2687f7a0310b2df19f",
            ],
        ),
    ];

    #[test]
    fn examples_of_the_rfc_are_reproduced() {
        for (input, [secret, public, proof, output]) in EXAMPLES {
            let key = SecretKey::new(&from_hex(secret).unwrap());
            assert_eq!(Some(key.public()), from_hex(public));
            assert_eq!(Some(key.prove(input)), from_hex(proof));
            assert_eq!(Some(key.evaluate(input)), from_hex(output));
            assert_eq!(verify(&key.public(), input, &key.prove(input)), from_hex(output));
        }
    }

    #[test]
    fn proof_is_for_one_key_and_input_and_cannot_be_changed() {
        let key = SecretKey::new(&[1; 32]);
        let proof = key.prove(b"acme");
        assert_eq!(verify(&key.public(), b"acne", &proof), None);
        assert_eq!(verify(&SecretKey::new(&[2; 32]).public(), b"acme", &proof), None);
        for at in 0..proof.len() {
            let mut changed = proof;
            changed[at] ^= 1;
            assert_eq!(verify(&key.public(), b"acme", &changed), None, "{at}");
        }
    }

    #[test]
    fn key_of_small_order_is_refused() {
        let public = encode(&EdwardsPoint::mul_base(&Scalar::ZERO));
        let key = SecretKey { scalar: Scalar::ZERO, nonce_key: [0; 32], public };
        assert_eq!(verify(&public, b"acme", &key.prove(b"acme")), None);
    }
}
