impl Service {
    async fn transfer(self: Arc<Self>, from: u64) -> Result<impl Reply, Failure> {
        let __lock_name = "transfer";
        {
            use app::locks::__private::arguments as __lock_arguments;
            let () = __lock_arguments::keys;
            let () = __lock_arguments::ttl;
            let () = __lock_arguments::wait;
            let () = __lock_arguments::hold_at_least;
            let () = __lock_arguments::manager;
            let () = __lock_arguments::name;
            let () = __lock_arguments::on_busy;
        }
        let __lock_keys = [
            app::locks::__private::IntoKey::into_key(
                app::locks::__private::format!("account:{from}"),
            ),
            app::locks::__private::IntoKey::into_key(ACCOUNT),
        ];
        let __lock_request = app::locks::__private::request(__lock_name, __lock_keys)
            .ttl(self.ttl)
            .wait_forever()
            .hold_at_least(app::locks::__private::Duration::from_millis(90000u64))
            .manager(&self.locks)
            .without_on_cancel(false);
        let mut __lock_guard = app::locks::__private::Guard::new(__lock_request);
        if let app::locks::__private::Err(__lock_error) = __lock_guard.acquire().await {
            return if __lock_error.is_for_on_busy() {
                <Result<
                    _,
                    Failure,
                > as app::locks::fallback::Answer>::answer(
                    __lock_error,
                    |busy| Err(busy.into()),
                )
            } else {
                <Result<
                    _,
                    Failure,
                > as app::locks::fallback::FromOutage>::from_outage(
                    __lock_error,
                    __lock_name,
                    false,
                    true,
                )
            };
        }
        let __lock_outcome = app::locks::__private::KeptUntilReleased({
            let __lock_body = app::locks::__private::pin!(
                async move { if let app::locks::__private::Some(__lock_value) =
                app::locks::__private::None:: < Result < _, Failure > > { return
                __lock_value; } let _ = & from; let _ = & self; { self.run(from). await }
                }
            );
            __lock_guard.run(__lock_body).await
        });
        __lock_guard.finish(__lock_outcome.0.is_ok()).await;
        return match __lock_outcome.0 {
            app::locks::__private::Ok(__lock_value) => __lock_value,
            app::locks::__private::Err(__lock_error) => {
                <Result<
                    _,
                    Failure,
                > as app::locks::fallback::FromOutage>::from_outage(
                    __lock_error,
                    __lock_name,
                    false,
                    true,
                )
            }
        };
    }
}
