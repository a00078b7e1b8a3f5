CREATE INDEX owners ON tokens (user);
