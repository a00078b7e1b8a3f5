-- The example of the guide "A state on disk" runs this file.
CREATE TABLE visits (page TEXT);
