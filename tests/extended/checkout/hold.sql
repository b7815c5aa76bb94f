-- A transaction waits at a step for as long as this table has that step.
CREATE TABLE held (order_id bigint, step text);

CREATE FUNCTION wait_while_held() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    WHILE EXISTS (SELECT FROM held WHERE order_id = NEW.id AND step = TG_NAME) LOOP
        PERFORM pg_sleep(0.05);
    END LOOP;
    RETURN NULL;
END $$;

CREATE TRIGGER attach AFTER UPDATE OF intent ON orders FOR EACH ROW EXECUTE FUNCTION wait_while_held();
CREATE TRIGGER close AFTER UPDATE OF state ON orders FOR EACH ROW EXECUTE FUNCTION wait_while_held();

-- These run during the commit, which then succeeds even if its client is gone.
CREATE CONSTRAINT TRIGGER commit_attach AFTER UPDATE OF intent ON orders INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait_while_held();
CREATE CONSTRAINT TRIGGER commit_close AFTER UPDATE OF state ON orders INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait_while_held();
