// Package seal encrypts tokens with HPKE (RFC 9180), so that the driver can put them where others can read them.
package seal

import (
	"crypto/ecdh"
	"crypto/hpke"
	"encoding/base64"
	"fmt"
)

// MinSecretBytes is the minimum length of the secret from which a key is derived.
const MinSecretBytes = 32

var (
	kem      = hpke.DHKEM(ecdh.X25519())
	encoding = base64.RawURLEncoding
)

// Key opens the tokens that were sealed with its public key.
type Key struct{ private hpke.PrivateKey }

// PublicKey seals tokens.
type PublicKey struct{ public hpke.PublicKey }

// DeriveKey returns the same key for the same random secret.
func DeriveKey(secret []byte) (Key, error) {
	if len(secret) < MinSecretBytes {
		return Key{}, fmt.Errorf("a key needs at least %d random bytes", MinSecretBytes)
	}
	private, err := kem.DeriveKeyPair(secret)
	return Key{private}, err
}

// Public returns the public key of k.
func (k Key) Public() PublicKey { return PublicKey{k.private.PublicKey()} }

// Open returns the token in sealed. It fails if the token was sealed with another key or for another volume.
func (k Key) Open(volumeID, sealed string) (string, error) {
	ciphertext, err := encoding.DecodeString(sealed)
	if err != nil {
		return "", err
	}
	token, err := hpke.Open(k.private, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(volumeID), ciphertext)
	return string(token), err
}

// ParsePublicKey is the inverse of String.
func ParsePublicKey(text string) (PublicKey, error) {
	data, err := encoding.DecodeString(text)
	if err != nil {
		return PublicKey{}, err
	}
	public, err := kem.NewPublicKey(data)
	return PublicKey{public}, err
}

// String returns 43 characters of URL-safe Base64.
func (k PublicKey) String() string { return encoding.EncodeToString(k.public.Bytes()) }

// Seal encrypts the token of a volume, and returns printable text.
func (k PublicKey) Seal(volumeID, token string) (string, error) {
	ciphertext, err := hpke.Seal(k.public, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(volumeID), []byte(token))
	return encoding.EncodeToString(ciphertext), err
}
