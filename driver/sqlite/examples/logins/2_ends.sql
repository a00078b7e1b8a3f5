CREATE INDEX ends ON sessions (until);
