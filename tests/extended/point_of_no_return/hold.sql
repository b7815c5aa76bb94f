-- A payment from the balance stops after its booking, for as long as this table has the name of its service.
CREATE TABLE held (service text);

CREATE FUNCTION wait_while_held() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    WHILE EXISTS (SELECT FROM held WHERE service = current_setting('application_name')) LOOP
        PERFORM pg_sleep(0.05);
    END LOOP;
    RETURN NULL;
END $$;

CREATE TRIGGER hold AFTER INSERT ON payments FOR EACH ROW WHEN (NEW.customer % 10 = 1) EXECUTE FUNCTION wait_while_held();
